/**
 * Iterates in key order over a single level 0 table, or over all tables of a deeper level. Opens
 * tables lazily. Getters delegate to the current table's cursor, which is faster than copying a
 * dozen fields on every step.
 */
import { compareBytes } from "../base/bytes.ts";
import { atEnd, blocked, type Cursor } from "../base/cursor.ts";
import type { Table } from "../sstable/table.ts";
import type { TableCursorOptions } from "../sstable/table-cursor.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import { emptyEntry } from "./merging-iterator.ts";

/** A table that is opened on first use. Implemented by `TableHandle`. */
export interface LazyTable {
  readonly info: TableInfo;
  readonly isOpen: boolean;
  table(): Table;
  tableAsync(): Promise<Table>;
}

type SeekAction = (cursor: Cursor) => void;

export class LevelIterator implements Cursor {
  readonly #tables: readonly LazyTable[];
  readonly #options: TableCursorOptions;
  #tableCursor = emptyCursor;
  #tableIndex = -1;
  /** Iteration direction. Decides which table to read when the current table ends. */
  #forward = true;
  /** The seek to apply once `load` has opened the table. */
  #pendingSeek: SeekAction = seekToFirst;

  constructor(tables: readonly LazyTable[], options: TableCursorOptions) {
    this.#tables = tables;
    this.#options = options;
  }

  get state(): number {
    return this.#tableCursor.state;
  }

  get bytes(): Uint8Array {
    return this.#tableCursor.bytes;
  }

  get viewableBuffer(): ArrayBufferLike | undefined {
    return this.#tableCursor.viewableBuffer;
  }

  /** Offset in `bytes` of the key's prefix. A key is stored as a shared prefix and a suffix. */
  get prefixAt(): number {
    return this.#tableCursor.prefixAt;
  }

  get prefixLength(): number {
    return this.#tableCursor.prefixLength;
  }

  get suffixAt(): number {
    return this.#tableCursor.suffixAt;
  }

  get suffixLength(): number {
    return this.#tableCursor.suffixLength;
  }

  get valueAt(): number {
    return this.#tableCursor.valueAt;
  }

  get valueLength(): number {
    return this.#tableCursor.valueLength;
  }

  get kind(): number {
    return this.#tableCursor.kind;
  }

  get sequence(): number {
    return this.#tableCursor.sequence;
  }

  get expiry(): number {
    return this.#tableCursor.expiry;
  }

  /** Six bytes of the current key as a number, for fast comparison. */
  get head(): number {
    return this.#tableCursor.head;
  }

  first(): void {
    this.#forward = true;
    this.#seekInTable(0, seekToFirst);
    this.#skipExhaustedTables();
  }

  last(): void {
    this.#forward = false;
    this.#seekInTable(this.#tables.length - 1, seekToLast);
    this.#skipExhaustedTables();
  }

  seek(key: Uint8Array, at: number, length: number): void {
    this.#forward = true;
    const position = this.#findTable(key, at, length, true);
    if (this.#selectTable(position)) this.#tableCursor.seek(key, at, length);
    else {
      const copy = key.slice(at, at + length);
      this.#pendingSeek = (cursor) => cursor.seek(copy, 0, length);
    }
    this.#skipExhaustedTables();
  }

  seekBelow(key: Uint8Array, at: number, length: number, orEqual: boolean): void {
    this.#forward = false;
    const position = this.#findTable(key, at, length, orEqual);
    if (position < 0) {
      this.close();
      return;
    }
    if (this.#selectTable(position)) this.#tableCursor.seekBelow(key, at, length, orEqual);
    else {
      const copy = key.slice(at, at + length);
      this.#pendingSeek = (cursor) => cursor.seekBelow(copy, 0, length, orEqual);
    }
    this.#skipExhaustedTables();
  }

  next(): void {
    this.#forward = true;
    this.#tableCursor.next();
    if (this.#tableCursor.state === atEnd) this.#skipExhaustedTables();
  }

  previous(): void {
    this.#forward = false;
    this.#tableCursor.previous();
    if (this.#tableCursor.state === atEnd) this.#skipExhaustedTables();
  }

  /** Completes a seek or step that is blocked on a disk read. */
  async load(): Promise<void> {
    while (this.#tableCursor.state === blocked) {
      if (this.#tableCursor === blockedCursor) await this.#openAsync();
      else await this.#tableCursor.load();
      this.#skipExhaustedTables();
    }
  }

  close(): void {
    this.#tableCursor.close();
    this.#tableCursor = emptyCursor;
    this.#tableIndex = -1;
  }

  /** Advances to adjacent tables until one has an entry in the current direction. */
  #skipExhaustedTables(): void {
    while (this.#tableCursor.state === atEnd && this.#tableIndex >= 0) {
      const neighbour = this.#tableIndex + (this.#forward ? 1 : -1);
      if (neighbour < 0 || neighbour >= this.#tables.length) return;
      this.#seekInTable(neighbour, this.#forward ? seekToFirst : seekToLast);
    }
  }

  #seekInTable(position: number, move: SeekAction): void {
    if (this.#selectTable(position)) move(this.#tableCursor);
    else this.#pendingSeek = move;
  }

  /**
   * Switches to the table at `position`, or to the first table if `position` is negative. Returns
   * false if the table must be opened asynchronously. In that case, `load` completes the seek.
   */
  #selectTable(position: number): boolean {
    const target = Math.max(0, position);
    const table = this.#tables[target];
    if (table === undefined) return true;
    const isCurrent = target === this.#tableIndex && this.#tableCursor !== blockedCursor;
    if (isCurrent) return true;
    // Deselect the current table first, so that no table stays selected if the open below throws.
    this.close();
    const mayOpen = table.isOpen || this.#options.allowsSyncRead();
    this.#tableCursor = mayOpen ? table.table().cursor(this.#options) : blockedCursor;
    this.#tableIndex = target;
    return mayOpen;
  }

  async #openAsync(): Promise<void> {
    const position = this.#tableIndex;
    const table = await this.#tables[position]?.tableAsync();
    // Stop if the iterator was closed during the await.
    if (table === undefined || this.#tableIndex !== position) return;
    this.#tableCursor = table.cursor(this.#options);
    this.#pendingSeek(this.#tableCursor);
  }

  /** Index of the last table that starts before the key (or at it, if `orEqual`), or -1. */
  #findTable(key: Uint8Array, at: number, length: number, orEqual: boolean): number {
    let low = 0;
    let high = this.#tables.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      const { smallest } = this.#tables[middle]!.info;
      const order = compareBytes(smallest, 0, smallest.length, key, at, length);
      if (order < 0 || (orEqual && order === 0)) low = middle + 1;
      else high = middle;
    }
    return low - 1;
  }
}

/** Placeholder used while no table is selected. */
const emptyCursor: Cursor = {
  ...emptyEntry(),
  first: () => {},
  last: () => {},
  seek: () => {},
  seekBelow: () => {},
  next: () => {},
  previous: () => {},
  load: () => Promise.resolve(),
  close: () => {},
};

/** Placeholder used while the selected table waits for an asynchronous open. */
const blockedCursor: Cursor = { ...emptyCursor, state: blocked };

const seekToFirst: SeekAction = (cursor) => cursor.first();
const seekToLast: SeekAction = (cursor) => cursor.last();
