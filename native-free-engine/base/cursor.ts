/**
 * The cursor interface of SSTables and memtables. Entries are sorted by key, then newest first.
 * Cursors also return tombstones and expired entries; the merging iterator filters them out.
 */

/** Entry kinds. Part of the file format. */
export const kindTombstone = 0;
export const kindValue = 1;
export const kindExpiring = 2;

/** Cursor states. `blocked` means that the move needs an asynchronous read; see `load`. */
export const atEnd = 0;
export const atEntry = 1;
export const blocked = 2;

/**
 * The fields describe the current entry and are valid until the cursor moves. The key is
 * `bytes[prefixAt, +prefixLength]` followed by `bytes[suffixAt, +suffixLength]`, and the value is
 * `bytes[valueAt, +valueLength]`. `head` is the `keyHead` of the key without the prefix that all
 * merged keys share (set when the cursor is created), so most comparisons are numeric.
 */
export interface CursorEntry {
  state: number;
  bytes: Uint8Array;
  prefixAt: number;
  prefixLength: number;
  suffixAt: number;
  suffixLength: number;
  valueAt: number;
  valueLength: number;
  kind: number;
  /** The entry's sequence number, or 0 if the entry is older than every live snapshot. */
  sequence: number;
  /** Expiry time in Unix milliseconds, or 0 for none. */
  expiry: number;
  head: number;
}

export interface Cursor extends CursorEntry {
  first(): void;
  last(): void;
  /** Moves to the first entry at or after `key`. */
  seek(key: Uint8Array, at: number, length: number): void;
  /** Moves to the last entry with a key less than `key`, or equal to it if `orEqual` is set. */
  seekBelow(key: Uint8Array, at: number, length: number, orEqual: boolean): void;
  next(): void;
  previous(): void;
  /** Reads the data that a `blocked` cursor is waiting for, then completes its seek or step. */
  load(): Promise<void>;
  /** Releases buffers and files. Idempotent. */
  close(): void;
}
