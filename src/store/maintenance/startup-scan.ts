/**
 * Reads the whole store in the background after opening, to build the hint counts, Merkle trees and
 * GC statistics. It reads a snapshot taken before the first write, so no write counts twice. The
 * scan reports corruption and continues. A store that loads a summary (summary.ts) needs no scan.
 *
 * The scan reads the token entries, and so no values. During a rebuild of the key index, a header may be
 * missing, out of date or without its record. The scan then counts the records of the key entries instead.
 * It also reads the key entries for the records that a local database has stored without a header.
 */

import { isFileDamage, isTransientError } from "../../../native-free-engine/errors.ts";
import { isEngineError, type Pair, type Snapshot } from "../../../native-free-engine/index.ts";
import { LostKeysError, omitBlobValues } from "../../../native-free-engine/online-repair.ts";
import type { Partition } from "../../model/base/ids.ts";
import { hasOwnToken, type Key, partitionOf } from "../../model/base/key.ts";
import { digestOf } from "../../model/versions/digest.ts";
import {
  applyWatermark,
  type GcWatermark,
  withoutMetadata,
} from "../../model/versions/gc-watermark.ts";
import {
  decodeHintTarget,
  decodeIndexKey,
  decodeRecordKey,
  type EngineKeyRange,
  encodeIndexKey,
  kindHint,
  kindIndex,
  rangeOfKind,
  rangeOfPartition,
} from "../encoding/keyspace.ts";
import { holdsHeader, holdsHeaderlessRecord, holdsRecord } from "../encoding/record.ts";
import { scanBatches } from "../engine/scan-batches.ts";
import type { StoreContext } from "../store-context.ts";

export interface StartupScanDeps extends StoreContext {
  onDamage(partition: Partition | undefined, error: unknown): void;
  onScanned(partition: Partition): void;
  sleep(ms: number): Promise<void>;
}

/** Entries per engine read: few enough that a batch blocks the event loop for well under 1 ms. */
const scanBatchSize = 128;
const transientErrorRetryMs = 100;
const bytesPerMs = (64 << 20) / 1000;
/** The rate limit adds this size to each record, which limits the CPU use with small records. */
const recordOverheadBytes = 512;
/** The scan pauses once it is this far ahead of its rate, and makes up at most this much delay. */
const sliceMs = 20;
/** Pauses are split into steps of this length, so that large values do not delay shutdown. */
const sleepMsMax = 100;
/** `finishWithin` measures the rate of the scan for this long before it gives up. */
const trialMs = 200;

export class StartupScan {
  readonly #deps: StartupScanDeps;
  readonly #snapshot: Snapshot;
  /** The partitions that are left, in the order of the scan. */
  readonly #remaining: Set<Partition>;
  /** The swept watermarks at the time of the snapshot, by partition. */
  readonly #swept: readonly GcWatermark[];
  /** False if the snapshot precedes the end of a rebuild of the key index. */
  readonly #trustsHeaders: boolean;
  readonly #lacksHeaders: boolean;
  readonly #urgent = new Set<Partition>();
  /** The time at which the reads so far are within the rate limit. */
  #nextReadAt = 0;
  #isStopped = false;
  #isRateLimited = true;
  #scannedCount = 0;
  /** Stays false if a hint is unreadable. */
  hasCountedAllHints = false;
  /** Resolves when the hints are counted. Never rejects. */
  readonly hintsCounted: Promise<void>;
  /** Resolves when the scan finishes or is stopped. Never rejects. */
  readonly done: Promise<void>;

  constructor(deps: StartupScanDeps) {
    this.#deps = deps;
    this.#snapshot = deps.engine.snapshot();
    this.#trustsHeaders = deps.index.state !== "rebuilding";
    this.#lacksHeaders = deps.index.lacksHeaders;
    this.#remaining = new Set(Array.from({ length: deps.partitions }, (_, partition) => partition));
    this.#swept = [...this.#remaining].map((partition) => deps.swept.get(partition));
    for (const partition of this.#remaining) deps.gcStats.buckets.beginScan(partition);
    this.hintsCounted = this.#countHints();
    this.done = this.hintsCounted.then(() => this.#buildTrees());
  }

  stop(): void {
    this.#isStopped = true;
  }

  /** Lifts the rate limit, and waits for the end of the scan unless that would take over `ms`. */
  async finishWithin(ms: number): Promise<void> {
    const { clock, sleep, partitions } = this.#deps;
    const [startedAt, countBefore] = [clock.elapsed(), this.#scannedCount];
    this.#isRateLimited = false;
    while (this.#scannedCount < partitions && !this.#isStopped) {
      const elapsedMs = clock.elapsed() - startedAt;
      // Count the partition in progress, because one of few partitions can outlast the trial.
      const fraction = (this.#scannedCount + 1 - countBefore) / (partitions - countBefore);
      if (elapsedMs > Math.max(trialMs, fraction * ms)) return;
      await sleep(sliceMs);
    }
  }

  /** Scans the partition next, because a transfer or another node's GC round waits for it. */
  prioritize(partition: Partition): void {
    if (this.#remaining.delete(partition)) this.#urgent.add(partition);
  }

  async #countHints(): Promise<void> {
    const { hints, onDamage } = this.#deps;
    try {
      await this.#scanRange(rangeOfKind(kindHint), ([engineKey, record]) => {
        hints.recordChange(decodeHintTarget(engineKey), engineKey, 0, record.length);
      });
      this.hasCountedAllHints = !this.#isStopped;
    } catch (error) {
      if (!isEngineError(error, "CLOSED")) onDamage(undefined, error);
    }
  }

  async #buildTrees(): Promise<void> {
    const { trees, gcStats, onScanned } = this.#deps;
    if (!this.#trustsHeaders || this.#lacksHeaders) await this.#countKeyEntries();
    while (!this.#isStopped) {
      const queue = this.#urgent.size > 0 ? this.#urgent : this.#remaining;
      const [partition] = queue;
      if (partition === undefined) break;
      queue.delete(partition);
      await this.#buildTree(partition);
      if (this.#isStopped) break;
      this.#scannedCount += 1;
      trees.markScanned(partition);
      gcStats.buckets.endScan(partition);
      onScanned(partition);
    }
    // Closing the snapshot is safe even if the engine has already closed.
    await this.#snapshot.close();
  }

  /** Also waits for the rebuild, because anti-entropy and GC read the token entries once a tree is complete. */
  async #countKeyEntries(): Promise<void> {
    const { partitions, trees, index, onDamage } = this.#deps;
    const isCounted = this.#trustsHeaders ? holdsHeaderlessRecord : holdsRecord;
    const count = ([indexKey, entry]: Pair): undefined =>
      isCounted(entry) ? this.#count(decodeIndexKey(indexKey), entry) : undefined;
    try {
      await this.#scanRange(rangeOfKind(kindIndex), count, this.#trustsHeaders);
      if (this.#trustsHeaders) return;
      await index.built();
      index.checkComplete();
    } catch (error) {
      for (let partition = 0; partition < partitions; partition++) trees.markDamaged(partition);
      if (isFileDamage(error) && !(error instanceof LostKeysError)) onDamage(undefined, error);
    }
  }

  async #buildTree(partition: Partition): Promise<void> {
    const { engine, partitions } = this.#deps;
    const snapshot = this.#snapshot;
    try {
      await this.#scanRange(rangeOfPartition(partition, partitions), ([engineKey, entry]) => {
        const key = decodeRecordKey(engineKey);
        if (key === undefined) return undefined;
        if (this.#trustsHeaders || !hasOwnToken(key)) return this.#count(key, entry);
        if (holdsHeader(entry)) return undefined;
        return engine.get(encodeIndexKey(key), { snapshot }).then((keyEntry) => {
          if (!holdsRecord(keyEntry)) this.#count(key, entry);
        });
      });
    } catch (error) {
      this.#reportDamage(partition, error);
    }
  }

  #count(key: Key, entry: Uint8Array): undefined {
    const { partitions, trees, gcStats, locks, watermarks, decodeMetadata } = this.#deps;
    const partition = partitionOf(key, partitions);
    try {
      const versions = withoutMetadata(decodeMetadata(entry), this.#swept[partition]!);
      trees.replaceDigest(key, undefined, digestOf(versions));
      gcStats.recordChange(key, undefined, versions);
      locks.recordScanned(key, versions);
      if (applyWatermark(versions, watermarks.get(partition)) !== versions)
        gcStats.setNeedsSweep(partition, true);
    } catch (error) {
      this.#reportDamage(partition, error);
    }
  }

  #reportDamage(partition: Partition, error: unknown): void {
    if (isEngineError(error, "CLOSED")) return;
    this.#deps.trees.markDamaged(partition);
    // No replica has lost keys, so a rebuild could only make the intact ones unavailable.
    if (!(error instanceof LostKeysError)) this.#deps.onDamage(partition, error);
  }

  async #scanRange(
    range: EngineKeyRange,
    onPair: (pair: Pair) => Promise<void> | undefined,
    omitsBlobs = false,
  ): Promise<void> {
    let last: Uint8Array | undefined;
    while (!this.#isStopped) {
      const rest = last === undefined ? range : { gt: last, lt: range.lt };
      try {
        const scan = this.#deps.engine.scan({ ...rest, snapshot: this.#snapshot });
        if (omitsBlobs) omitBlobValues(scan);
        for await (const pairs of scanBatches(scan, scanBatchSize)) {
          for (const pair of pairs) {
            const read = onPair(pair);
            if (read !== undefined) await read;
            last = pair[0];
          }
          await this.#throttle(pairs);
          if (this.#isStopped) break;
        }
        return;
      } catch (error) {
        // If the process ran out of file descriptors, wait and resume after the last counted key.
        if (!isTransientError(error)) throw error;
        await this.#deps.sleep(transientErrorRetryMs);
      }
    }
  }

  async #throttle(pairs: readonly Pair[]): Promise<void> {
    if (!this.#isRateLimited) return;
    const { clock, sleep } = this.#deps;
    let bytes = 0;
    for (const [key, record] of pairs) bytes += key.length + record.length + recordOverheadBytes;
    const now = clock.elapsed();
    this.#nextReadAt = Math.max(this.#nextReadAt, now - sliceMs) + bytes / bytesPerMs;
    if (this.#nextReadAt - now < sliceMs) return;
    for (let ms = this.#nextReadAt - now; ms > 0 && !this.#isStopped; ms -= sleepMsMax)
      await sleep(Math.min(ms, sleepMsMax));
  }
}
