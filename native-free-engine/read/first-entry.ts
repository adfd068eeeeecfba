/**
 * Finds the first entry of a range without a merging iterator, for scans with `limit: 1`. Like a
 * get, it searches cached blocks in place, so it needs no table cursors and no block copies.
 *
 * Tables and memtables are searched oldest first. Each yields its key nearest to the start of the
 * range, which replaces the candidate unless it is further from the start.
 */
import type { Pair } from "../api.ts";
import { compare, compareBytes } from "../base/bytes.ts";
import { copyRangeForCaller } from "../base/copy-out.ts";
import { atEntry, kindExpiring } from "../base/cursor.ts";
import { hash32 } from "../base/hash.ts";
import { newLookupResult } from "../base/lookup-result.ts";
import type { ReadLatencyMonitor } from "../env/read-latency.ts";
import type { ScanSettings } from "../iterator/scan.ts";
import { isDeletedOrExpired, type SnapshotMark } from "../iterator/visibility.ts";
import type { SortedRun, TableHandle } from "../manifest/table-set.ts";
import { MemtableCursor } from "../memtable/cursor.ts";
import type { Memtable } from "../memtable/memtable.ts";
import type { SeekKey } from "../sstable/nearest-key.ts";
import { type ReadView, visibleEndOffset } from "./tree.ts";

export interface FirstEntryDeps {
  readonly identity: { readonly hashSeed: number };
  readonly readLatency: ReadLatencyMonitor;
}

/** The entry that the last table or memtable yielded. */
const found = newLookupResult();

export class FirstEntrySearch {
  readonly #deps: FirstEntryDeps;
  readonly #settings: ScanSettings;
  readonly #readPoint: SnapshotMark;
  /** The inclusive lower bound, or the exclusive upper bound in reverse. */
  readonly #start: SeekKey;
  /**
   * The nearest key so far. If it is the start key, no key can be nearer, so Bloom filters can
   * rule out the remaining tables.
   */
  #candidateKey: Uint8Array | undefined;
  /** Undefined if the candidate is deleted, expired or newer than the scan. */
  #candidate: Pair | undefined;

  constructor(
    deps: FirstEntryDeps,
    settings: ScanSettings,
    readPoint: SnapshotMark,
    start: Uint8Array,
  ) {
    this.#deps = deps;
    this.#settings = settings;
    this.#readPoint = readPoint;
    const hash = hash32(start, 0, start.length, deps.identity.hashSeed);
    this.#start = { key: start, hash, reverse: settings.reverse, sequence: readPoint.sequence };
  }

  /**
   * Returns the first entry, or no entries if the range is empty. Returns undefined if the scan
   * needs an iterator: to skip a key that is not live, or to wait for a disk read or a sort.
   */
  run(view: ReadView): Pair[] | undefined {
    if (!this.#findStartInMemtables(view.memtables) && !this.#searchAll(view)) return undefined;
    if (this.#candidateKey === undefined) return [];
    return this.#candidate && [this.#candidate];
  }

  /** Looks up the start key in the memtables' hash indexes. A match needs no further search. */
  #findStartInMemtables(memtables: readonly Memtable[]): boolean {
    const { key, hash, reverse, sequence } = this.#start;
    if (reverse || this.#isTooFar(key, 0, key.length)) return false;
    for (const memtable of memtables) {
      if (!memtable.find(key, key.length, hash, visibleEndOffset(memtable, sequence), found))
        continue;
      this.#setCandidate(key);
      return true;
    }
    return false;
  }

  /** Returns false if the search needs an asynchronous read or more sorting. */
  #searchAll({ tableSet: { runs, level0 }, memtables }: ReadView): boolean {
    for (let i = runs.length - 1; i >= 0; i--) if (!this.#searchRun(runs[i]!)) return false;
    for (let i = level0.length - 1; i >= 0; i--) {
      const handle = level0[i]!;
      if (this.#reachesStart(handle) && !this.#searchTable(handle)) return false;
    }
    // The memtables do not have the start key, so they cannot replace an exact match.
    if (this.#candidateKey === this.#start.key) return true;
    for (let i = memtables.length - 1; i >= 0; i--)
      if (!this.#searchMemtable(memtables[i]!)) return false;
    return true;
  }

  /** Returns false if the search needs an asynchronous read. */
  #searchRun({ index, tables }: SortedRun): boolean {
    let i = Math.max(0, index.floor(this.#start.key, 0, this.#start.key.length));
    if (!this.#reachesStart(tables[i]!)) i += this.#settings.reverse ? -1 : 1;
    return i < 0 || i === tables.length || this.#searchTable(tables[i]!);
  }

  /** Whether the table has a key at or after `#start`, or before it in reverse. */
  #reachesStart({ info }: TableHandle): boolean {
    return this.#settings.reverse
      ? compare(info.smallest, this.#start.key) < 0
      : compare(info.largest, this.#start.key) >= 0;
  }

  /** Returns false if the search needs an asynchronous read. */
  #searchTable(handle: TableHandle): boolean {
    const { reverse } = this.#settings;
    const { info } = handle;
    const firstKey = reverse ? info.largest : info.smallest;
    if (info.minSequence > this.#readPoint.sequence) return true;
    if (this.#isTooFar(firstKey, 0, firstKey.length)) return true;
    const mayRead = this.#deps.readLatency.allowsSyncReads();
    if (!(mayRead || handle.isOpen)) return false;
    const table = handle.table();
    if (this.#candidateKey === this.#start.key && !table.mayContain(this.#start.hash)) return true;
    const key = table.findNearest(this.#start, found, mayRead);
    if (key === undefined) return false;
    if (!this.#isTooFar(key, 0, key.length)) this.#setCandidate(key);
    return true;
  }

  /** Returns false if the memtable needs more sorting. */
  #searchMemtable(memtable: Memtable): boolean {
    const limit = visibleEndOffset(memtable, this.#readPoint.sequence);
    if (limit <= 0 || memtable.keyCount === 0) return true;
    if (!memtable.sortNextBatch(limit)) return false;
    this.#seekInMemtable(memtable, limit);
    return true;
  }

  #seekInMemtable(memtable: Memtable, limit: number): void {
    const { key: start, reverse } = this.#start;
    const end = this.#candidateKey;
    if (
      end &&
      !memtable.order(limit).mayHaveKeyBetween(reverse ? end : start, reverse ? start : end)
    )
      return;
    const cursor = new MemtableCursor(memtable, { limit, skip: 0 });
    if (reverse) cursor.seekBelow(start, 0, start.length, false);
    else cursor.seek(start, 0, start.length);
    if (
      cursor.state !== atEntry ||
      this.#isTooFar(cursor.bytes, cursor.suffixAt, cursor.suffixLength)
    )
      return;
    found.bytes = cursor.bytes;
    found.at = cursor.valueAt;
    found.length = cursor.valueLength;
    found.kind = cursor.kind;
    found.expiry = cursor.expiry;
    found.sequence = cursor.sequence;
    this.#setCandidate(copyRangeForCaller(cursor.bytes, cursor.suffixAt, cursor.suffixLength));
  }

  /** Whether a key is past the candidate or the end of the range, in scan order. */
  #isTooFar(key: Uint8Array, at: number, length: number): boolean {
    const { reverse, bounds } = this.#settings;
    const end = this.#candidateKey ?? (reverse ? bounds.low : bounds.high);
    if (end === undefined) return false;
    const order = compareBytes(key, at, length, end, 0, end.length);
    if (reverse) return order < 0;
    return this.#candidateKey === undefined ? order >= 0 : order > 0;
  }

  /** Makes `found` the candidate. Copies its value, because the next read may evict its block. */
  #setCandidate(key: Uint8Array): void {
    this.#candidateKey = key;
    this.#candidate = undefined;
    const { sequence, time } = this.#readPoint;
    if (found.sequence > sequence || isDeletedOrExpired(found.kind, found.expiry, time)) return;
    const { values, expiries } = this.#settings;
    this.#candidate = [key, copyRangeForCaller(found.bytes, found.at, values ? found.length : 0)];
    if (expiries && found.kind === kindExpiring) this.#candidate.expiresAtMs = found.expiry;
  }
}
