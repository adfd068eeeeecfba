/**
 * Remembers the ranges of the key index in which every record has expired, so that repeated scans do not
 * read those records again (core/pages/expired-runs.ts). The ranges are only in memory, and change no record.
 *
 * - A page skips a range only if both its coordinator's clock and this node's clock have passed the range's
 *   latest expiry time. After the correction of a clock that was ahead, pages therefore list the keys again.
 * - A write removes its key from the ranges before the write is visible.
 *
 * Example: the keys a to f expired at time 900. A scan at time 1,000 reads them, and adds the range a to f.
 * A write of d splits it into a to c, and e to f. The next scan reads only the record of d.
 */

import { compare, successorKey } from "../../../native-free-engine/base/bytes.ts";
import type { Pair, Scan } from "../../../native-free-engine/index.ts";
import { omitBlobValues } from "../../../native-free-engine/online-repair.ts";
import { hasOnlyExpiredValues, isWorthSkipping } from "../../core/pages/expired-runs.ts";
import type { Millis } from "../../model/base/ids.ts";
import { type Key, keyOf, toMapKey } from "../../model/base/key.ts";
import { stampOf } from "../../model/versions/ballots.ts";
import { type Entry, isSameDot, type Versions } from "../../model/versions/versions.ts";
import { type EngineKeyRange, encodeIndexKey, indexPrefixOf } from "../encoding/keyspace.ts";
import { holdsRecord } from "../encoding/record.ts";
import { findMetadata } from "../engine/read-record.ts";
import type { StoreContext } from "../store-context.ts";
import type { LiveKeysDeps } from "./live-keys.ts";

export interface ExpiredRangesDeps
  extends StoreContext,
    Pick<LiveKeysDeps, "isSound" | "pendingKeysOf"> {
  /** True if this node is its own majority, so that each of its durable writes is committed. */
  isSoleMember(): boolean;
  /** True while a write batch is unfinished. */
  isWriting(): boolean;
}

/** The part of an engine scan that a listing uses. */
export type IndexScan = Pick<Scan, "nextMany" | "close">;

interface ExpiredRange extends EngineKeyRange {
  /** The latest expiry time of the range's records. */
  readonly expiredAt: Millis;
  /** The value of `generation` after the range was added, or last extended. */
  readonly generation: number;
}

/** At this number, the store forgets all ranges. Tombstone GC has probably emptied most of them. */
const rangesMax = 8_192;

export class ExpiredRanges {
  /** Increases whenever ranges are added. */
  generation = 0;
  readonly #deps: ExpiredRangesDeps;
  /** Sorted and disjoint. */
  #ranges: ExpiredRange[] = [];
  /** For each `#addRun` in progress, the index keys of the writes that its reads may have missed. */
  readonly #concurrentWrites = new Set<Uint8Array[]>();
  #writeCount = 0;

  constructor(deps: ExpiredRangesDeps) {
    this.#deps = deps;
  }

  /** The number of writes so far, or undefined while one is pending. Read it before a page, for `addPage`. */
  get idleWriteCount(): number | undefined {
    return this.#deps.isWriting() ? undefined : this.#writeCount;
  }

  /** Call before each write of a data record. `isIndexed` is false if the key leaves the key index. */
  onWrite(key: Key, isIndexed: boolean): void {
    this.#writeCount += 1;
    if (this.#concurrentWrites.size > 0)
      for (const written of this.#concurrentWrites) written.push(encodeIndexKey(key).slice());
    if (isIndexed && this.#ranges.length > 0) this.#exclude(encodeIndexKey(key));
  }

  /**
   * Returns the range that has the index key, if it had expired at `time`. A snapshot passes the `generation`
   * at which it was taken, because a later range may cover a key that still has a value in the snapshot.
   */
  find(indexKey: Uint8Array, time: Millis, generation: number): EngineKeyRange | undefined {
    const range = this.#ranges[this.#indexOf(indexKey)];
    return range && range.expiredAt <= time && range.generation <= generation ? range : undefined;
  }

  /** Wraps a scan of `bounds` in the key index, so that it omits the ranges that had expired at `time`. */
  skipIn(scan: Scan, bounds: EngineKeyRange, reverse: boolean, time: Millis): IndexScan {
    const first = this.#ranges[this.#firstEndingAfter(bounds.gte)];
    if (first === undefined || compare(first.gte, bounds.lt) >= 0) return scan;
    const nextMany = async (count: number): Promise<Pair[]> => {
      const kept: Pair[] = [];
      while (kept.length < count) {
        const wanted = count - kept.length;
        const pairs = await scan.nextMany(wanted);
        let skipped: ExpiredRange | undefined;
        for (const pair of pairs) {
          skipped = this.#ranges[this.#indexOf(pair[0])];
          if (skipped !== undefined && skipped.expiredAt > time) skipped = undefined;
          if (skipped === undefined) kept.push(pair);
        }
        if (pairs.length < wanted) break;
        if (skipped === undefined) continue;
        if (!reverse) scan.seek(skipped.lt);
        // A reverse seek includes its target, so it would return that entry again.
        else if (compare(pairs.at(-1)![0], skipped.gte) > 0) scan.seek(skipped.gte);
      }
      return kept;
    };
    return { nextMany, close: () => scan.close() };
  }

  /** Adds the runs of a page that had expired at `time`, and need no confirmation. Never rejects. */
  async addPage(
    entries: readonly Entry[],
    time: Millis,
    writeCount: number | undefined,
  ): Promise<void> {
    let start = 0;
    for (let end = 0; end <= entries.length; end++) {
      const versions = entries[end]?.versions;
      if (versions && hasOnlyExpiredValues(versions, time) && this.#isCommitted(versions)) continue;
      if (isWorthSkipping(end - start, entries.length))
        await this.#addRun(
          entries.slice(start, end),
          time,
          (_, one) => this.#isCommitted(one),
          writeCount === this.#writeCount,
        );
      start = end + 1;
    }
  }

  /** Adds a run of consistent keys, each with the stamp that a majority has. Never rejects. */
  async addCommitted(run: readonly Entry[]): Promise<void> {
    if (run.length === 0) return;
    const stamps = new Map(run.map(({ key, versions }) => [toMapKey(key), stampOf(versions)]));
    await this.#addRun(run, this.#deps.clock.now(), (key, versions) => {
      const stamp = stamps.get(toMapKey(key));
      return stamp !== undefined && isSameDot(stamp, stampOf(versions));
    });
  }

  /** An ordinary write needs no majority. */
  #isCommitted(versions: Versions): boolean {
    return stampOf(versions) === undefined || this.#deps.isSoleMember();
  }

  /** Reads the run again, because its page omits the keys of other partitions, and may not be current. */
  async #addRun(
    run: readonly Entry[],
    time: Millis,
    isCommitted: (key: Key, versions: Versions) => boolean,
    isCurrent = false,
  ): Promise<void> {
    const { index, clock, pendingKeysOf, isSound } = this.#deps;
    if (index.state !== "complete") return;
    const { bucket } = run[0]!.key;
    const prefix = indexPrefixOf(bucket);
    const written: Uint8Array[] = pendingKeysOf(bucket).map((key) => Buffer.concat([prefix, key]));
    this.#concurrentWrites.add(written);
    // After an error, the listings keep reading the records, and report the error if they meet it.
    const found = await this.#readRanges(run, time, isCommitted, isCurrent).catch(() => []);
    this.#concurrentWrites.delete(written);
    if (!isSound()) return;
    // A range from a clock that was ahead would pass its expiry time on to the ranges that it touches.
    const now = clock.now();
    this.#ranges = this.#ranges.filter(({ expiredAt }) => expiredAt <= now);
    const generation = ++this.generation;
    for (const range of found) this.#insert({ ...range, generation });
    for (const indexKey of written) this.#exclude(indexKey);
  }

  /** Each range starts just after the preceding index entry, so that the ranges of adjacent pages touch. */
  async #readRanges(
    run: readonly Entry[],
    time: Millis,
    isCommitted: (key: Key, versions: Versions) => boolean,
    isCurrent: boolean,
  ): Promise<ExpiredRange[]> {
    const { engine, decodeMetadata } = this.#deps;
    const { bucket } = run[0]!.key;
    const prefix = indexPrefixOf(bucket);
    const ends = [run[0]!, run.at(-1)!].map(({ key }) => encodeIndexKey(key).slice());
    const [first, last] = ends.sort(compare) as [Uint8Array, Uint8Array];
    const before = { gte: prefix, lt: first, reverse: true, values: false, limit: 1 };
    const [previous] = await engine.scan(before).toArray();
    const scan = omitBlobValues(engine.scan({ gte: first, lte: last, limit: run.length }));
    const pairs = await scan.nextMany(run.length).finally(() => scan.close());
    const ranges: ExpiredRange[] = [];
    let gte = previous === undefined ? prefix : successorKey(previous[0]);
    // The index has no other key within the run, so its records need no second read.
    if (isCurrent && pairs.length === run.length && compare(pairs.at(-1)![0], last) === 0) {
      const expiredAt = Math.max(...run.map(({ versions }) => lastExpiryOf(versions)));
      return [{ gte, lt: successorKey(last), expiredAt, generation: 0 }];
    }
    for (const [indexKey, entry] of pairs) {
      const key = keyOf(bucket, indexKey.subarray(prefix.length));
      const record = holdsRecord(entry) ? entry : await findMetadata(engine, key, entry);
      const versions = record && decodeMetadata(record);
      const lt = successorKey(indexKey);
      if (versions && hasOnlyExpiredValues(versions, time) && isCommitted(key, versions)) {
        const range = { gte, lt, expiredAt: lastExpiryOf(versions), generation: 0 };
        if (ranges.at(-1)?.lt === gte) ranges.push(unionOf(ranges.pop()!, range));
        else ranges.push(range);
      }
      gte = lt;
    }
    return ranges;
  }

  /** Merges the range with those that it overlaps or touches. */
  #insert(range: ExpiredRange): void {
    if (this.#ranges.length >= rangesMax) this.#ranges = [];
    const ranges = this.#ranges;
    let start = this.#firstEndingAfter(range.gte);
    if (start > 0 && compare(ranges[start - 1]!.lt, range.gte) === 0) start -= 1;
    let end = start;
    while (end < ranges.length && compare(ranges[end]!.gte, range.lt) <= 0) end += 1;
    ranges.splice(start, end - start, ranges.slice(start, end).reduce(unionOf, range));
  }

  #exclude(indexKey: Uint8Array): void {
    const at = this.#indexOf(indexKey);
    const range = this.#ranges[at];
    if (range === undefined) return;
    const parts = [
      { ...range, lt: Uint8Array.from(indexKey) },
      { ...range, gte: successorKey(indexKey) },
    ];
    this.#ranges.splice(at, 1, ...parts.filter(({ gte, lt }) => compare(gte, lt) < 0));
    if (this.#ranges.length > rangesMax) this.#ranges = [];
  }

  /** Returns the position of the range that contains the key, or else the number of ranges. */
  #indexOf(indexKey: Uint8Array): number {
    const at = this.#firstEndingAfter(indexKey);
    const range = this.#ranges[at];
    return range && compare(range.gte, indexKey) <= 0 ? at : this.#ranges.length;
  }

  #firstEndingAfter(indexKey: Uint8Array): number {
    let [low, high] = [0, this.#ranges.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (compare(this.#ranges[middle]!.lt, indexKey) > 0) high = middle;
      else low = middle + 1;
    }
    return low;
  }
}

function lastExpiryOf({ siblings }: Versions): Millis {
  return siblings.reduce((max, one) => Math.max(max, one.expiresAt), 0);
}

function unionOf(a: ExpiredRange, b: ExpiredRange): ExpiredRange {
  return {
    gte: compare(a.gte, b.gte) < 0 ? a.gte : b.gte,
    lt: compare(a.lt, b.lt) > 0 ? a.lt : b.lt,
    expiredAt: Math.max(a.expiredAt, b.expiredAt),
    generation: Math.max(a.generation, b.generation),
  };
}
