/**
 * Answers a coordinator's count without reading records, where that is exact (core/pages/range-count.ts).
 * That needs a bucket whose records are all either permanent values or tombstones (bucket-counts.ts).
 *
 * - The count of the whole bucket then comes from memory.
 * - A range comes from the key index alone, once the bucket's index is verified.
 *
 * The index lacks no live key, but it may also list tombstones, or keys without a record. A verification
 * counts the bucket's index entries in the background. If there are as many as live keys, then every entry
 * is a live key. That stays true until a write leaves an entry for a key without a value.
 */

import type { StoreOutcome, StoreWorkOf } from "../../core/events.ts";
import { keyOf } from "../../model/base/key.ts";
import { keyRangeOf } from "../../model/base/key-range.ts";
import { indexPrefixOf, rangeOfIndex } from "../encoding/keyspace.ts";
import { scanBatches } from "../engine/scan-batches.ts";
import type { StoreContext } from "../store-context.ts";
import { tombstoneFlagOf } from "./tombstone-share.ts";

export interface LiveKeysDeps extends StoreContext {
  /** False once the store is closed, or a write has failed, which the counts may still include. */
  isSound(): boolean;
  /** The keys of the bucket that unfinished write batches use. The counts may be ahead of the engine. */
  pendingKeysOf(bucket: string): Uint8Array[];
  /** Resolves once the bucket's earlier writes have committed. Rejects if one fails. */
  waitForWrites(bucket: string): Promise<void>;
}

interface IndexStatus {
  isVerified: boolean;
  /** The records that listings have read since the last verification began. */
  readCount: number;
}

type Work = StoreWorkOf<"range">;

/**
 * A verification starts once listings have read this fraction of the bucket's records. An index entry costs
 * under a tenth of a record, so a verification takes less time than the reads that led to it.
 */
const verifyAfterFraction = 1 / 8;
const statusesMax = 4_096;
const countedKeysMax = 16_384;
const keysPerBatch = 1_024;

export class LiveKeys {
  readonly #deps: LiveKeysDeps;
  readonly #statuses = new Map<string, IndexStatus>();
  #verification: Promise<void> | undefined;

  constructor(deps: LiveKeysDeps) {
    this.#deps = deps;
  }

  /** Call before a write leaves an index entry for a key without a value. */
  invalidate(bucket: string): void {
    if (this.#statuses.size > 0) this.#statuses.delete(bucket);
  }

  /** Resolves when no verification runs. Never rejects. */
  async idle(): Promise<void> {
    await this.#verification;
  }

  /** Returns `live-keys` if that is exact, and otherwise the page of `readRecords`. */
  async read(work: Work, readRecords: () => Promise<StoreOutcome>): Promise<StoreOutcome> {
    const { bucket, range } = work.query;
    const total = this.#exactCountOf(work);
    if (total === undefined) return readRecords();
    const isWhole = range.gte.length === 0 && range.lt === undefined;
    if (isWhole && total <= work.liveKeys!.countMax) {
      const digest = this.#deps.gcStats.bucketDigests.get(bucket);
      // The count includes the pending writes, so it holds only once they are durable.
      await this.#deps.waitForWrites(bucket).catch(() => {});
      if (!this.#deps.isSound()) return readRecords();
      return { kind: "live-keys", count: total, digest, scannedTo: undefined };
    }
    const isVerified = this.#statuses.get(bucket)?.isVerified === true;
    const page = (isVerified && (await this.#countIndex(work))) || (await readRecords());
    if (page.kind === "entries" && !isVerified) this.#onRecordsRead(work, page.entries.length);
    return page;
  }

  #exactCountOf({ query, liveKeys, partitions }: Work): number | undefined {
    const { trees, gcStats, unrefilledKeys, isSound } = this.#deps;
    if (liveKeys === undefined || !isSound() || !trees.areAllComplete) return undefined;
    if (partitions.some((partition) => unrefilledKeys?.areIn(partition))) return undefined;
    return gcStats.buckets.exactCountOf(query.bucket, liveKeys.isConsistent);
  }

  /** Returns undefined while the bucket has writes in progress. The other replicas then probably have other digests. */
  async #countIndex({ query, liveKeys }: Work): Promise<StoreOutcome | undefined> {
    const { bucket, range, reverse } = query;
    const { engine, gcStats, pendingKeysOf } = this.#deps;
    if (pendingKeysOf(bucket).length > 0) return undefined;
    const digest = gcStats.bucketDigests.get(bucket);
    const limit = Math.min(liveKeys!.countMax, countedKeysMax);
    const scan = engine.scan({ ...rangeOfIndex(bucket, range), reverse, values: false });
    // One key past the limit shows whether the range has ended.
    const pairs = await scan.nextMany(limit + 1).finally(() => scan.close());
    const last = pairs.length > limit ? pairs[limit - 1]![0] : undefined;
    const scannedTo = last && keyOf(bucket, last.subarray(indexPrefixOf(bucket).length));
    const count = Math.min(pairs.length, limit);
    return { kind: "live-keys", count, digest, scannedTo, ...tombstoneFlagOf(scan, 0, count) };
  }

  #onRecordsRead(work: Work, count: number): void {
    const { bucket } = work.query;
    const total = this.#exactCountOf(work);
    if (total === undefined) return;
    if (this.#statuses.size >= statusesMax && !this.#statuses.has(bucket)) this.#statuses.clear();
    const status = this.#statuses.getOrInsert(bucket, { isVerified: false, readCount: 0 });
    status.readCount += count;
    if (status.readCount < verifyAfterFraction * total || this.#verification !== undefined) return;
    if (this.#deps.pendingKeysOf(bucket).length > 0) return;
    status.readCount = 0;
    this.#verification = this.#verify(bucket, status, total)
      // The listings keep reading records, and report the error if they meet it.
      .catch(() => {})
      .finally(() => {
        this.#verification = undefined;
      });
  }

  /** The engine must have exactly `total` live keys now, because the scan reads its current state. */
  async #verify(bucket: string, status: IndexStatus, total: number): Promise<void> {
    const { engine, isSound } = this.#deps;
    const scan = engine.scan({ ...rangeOfIndex(bucket, keyRangeOf({})), values: false });
    let entryCount = 0;
    for await (const pairs of scanBatches(scan, keysPerBatch)) {
      entryCount += pairs.length;
      if (this.#statuses.get(bucket) !== status || !isSound()) return;
    }
    status.isVerified = entryCount === total;
  }
}
