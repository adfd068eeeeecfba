/**
 * Counts the keys and bytes of each bucket in memory, so that listing buckets reads no data. Counts
 * are kept per partition, because a node must ignore the stale partitions that it no longer owns.
 * Tombstones are not counted. A key's bytes are its length plus the lengths of its values.
 */

import type { Millis, Partition } from "../../core/base/ids.ts";
import type { Key } from "../../core/base/key.ts";
import type { BucketSize } from "../../core/base/key-counts.ts";
import { holdsValue } from "../../core/versions/sibling.ts";
import type { Versions } from "../../core/versions/versions.ts";
import { valueBytesOf } from "../encoding/record.ts";

/** A count can be negative while a delete is ahead of the startup scan. */
interface KeyCounts {
  /** Keys with a value that never expires. */
  permanent: number;
  permanentBytes: number;
  expiring: number;
  expiringBytes: number;
  /** Upper bound of the expiry times of the `expiring` keys. */
  latestExpiryAt: Millis;
}

/** Limit on (partition, named bucket) pairs. Clients can use any number of bucket names. */
const entriesMax = 500_000;

export type SavedBucketCounts = readonly (readonly [
  partition: Partition,
  bucket: string,
  permanent: number,
  permanentBytes: number,
  expiring: number,
  expiringBytes: number,
  latestExpiryAt: Millis,
])[];

export class BucketCounts {
  readonly #byPartition: Map<string, KeyCounts>[] = [];
  /**
   * The partitions that the startup scan has yet to count. Their counts can be zero although the
   * bucket has keys, so their entries stay: deleting one would lose its `latestExpiryAt`.
   */
  readonly #unscanned = new Set<Partition>();
  #entryCount = 0;
  /** True once a bucket was left uncounted because of `entriesMax`. */
  hasOverflowed = false;

  /** Counts a write. `before` is undefined for a new key, and `after` for a removed key. */
  recordChange(
    partition: Partition,
    key: Key,
    before: Versions | undefined,
    after: Versions | undefined,
  ): void {
    const hadValue = before?.siblings.some(holdsValue);
    const hasValue = after?.siblings.some(holdsValue);
    if (!hadValue && !hasValue) return;
    // The lookup misses the CPU cache. Most steps of a transaction, for example, change no count.
    if (hadValue && hasValue && hasSameCounts(before!, after!)) return;
    this.#byPartition[partition] ??= new Map();
    const buckets = this.#byPartition[partition];
    let counts = buckets.get(key.bucket);
    if (counts === undefined) {
      if (this.#entryCount >= entriesMax && key.bucket !== "") {
        this.hasOverflowed = true;
        return;
      }
      counts = {
        permanent: 0,
        permanentBytes: 0,
        expiring: 0,
        expiringBytes: 0,
        latestExpiryAt: 0,
      };
      buckets.set(key.bucket, counts);
      this.#entryCount += 1;
    }
    if (before && hadValue) adjust(counts, key, before, -1);
    if (after && hasValue) adjust(counts, key, after, 1);
    if (isZero(counts) && !this.#unscanned.has(partition)) {
      buckets.delete(key.bucket);
      this.#entryCount -= 1;
    }
  }

  /** Call before the first write to a partition whose records are yet to be counted. */
  beginScan(partition: Partition): void {
    this.#unscanned.add(partition);
  }

  endScan(partition: Partition): void {
    this.#unscanned.delete(partition);
    this.#byPartition[partition]?.forEach((counts, bucket, buckets) => {
      if (isZero(counts) && buckets.delete(bucket)) this.#entryCount -= 1;
    });
  }

  save(): SavedBucketCounts {
    return this.#byPartition.flatMap((buckets, partition) =>
      [...buckets].map(([bucket, counts]): SavedBucketCounts[number] => [
        partition,
        bucket,
        counts.permanent,
        counts.permanentBytes,
        counts.expiring,
        counts.expiringBytes,
        counts.latestExpiryAt,
      ]),
    );
  }

  load(saved: SavedBucketCounts): void {
    for (const [partition, bucket, ...counts] of saved) {
      const [permanent, permanentBytes, expiring, expiringBytes, latestExpiryAt] = counts;
      const entry = { permanent, permanentBytes, expiring, expiringBytes, latestExpiryAt };
      this.#byPartition[partition] ??= new Map();
      this.#byPartition[partition].set(bucket, entry);
    }
    this.#entryCount = saved.length;
  }

  /** Returns the named buckets that may have an unexpired value in one of the partitions. */
  names(partitions: readonly Partition[], now: Millis): string[] {
    const names = this.totals(partitions, now).map(({ name }) => name);
    return names.filter((name) => name !== "");
  }

  /**
   * Sums the counts of the partitions, for each bucket that may have an unexpired value. An expired
   * key counts until tombstone GC removes it, or until every expiring key of its bucket and
   * partition has expired.
   */
  totals(partitions: readonly Partition[], now: Millis): BucketSize[] {
    const totals = new Map<string, { name: string; keys: number; bytes: number }>();
    for (const partition of partitions) {
      this.#byPartition[partition]?.forEach((counts, name) => {
        const hasUnexpired = counts.latestExpiryAt > now;
        const keys =
          Math.max(0, counts.permanent) + Math.max(0, hasUnexpired ? counts.expiring : 0);
        if (keys === 0) return;
        const total = totals.get(name) ?? { name, keys: 0, bytes: 0 };
        total.keys += keys;
        total.bytes += Math.max(
          0,
          counts.permanentBytes + (hasUnexpired ? counts.expiringBytes : 0),
        );
        totals.set(name, total);
      });
    }
    return [...totals.values()];
  }
}

function hasSameCounts(a: Versions, b: Versions): boolean {
  return isPermanent(a) && isPermanent(b) && valueBytesOf(a) === valueBytesOf(b);
}

function isPermanent({ siblings }: Versions): boolean {
  return siblings.some(({ expiresAt }) => expiresAt === 0);
}

function adjust(counts: KeyCounts, key: Key, versions: Versions, delta: 1 | -1): void {
  const bytes = key.bytes.length + valueBytesOf(versions);
  if (isPermanent(versions)) {
    counts.permanent += delta;
    counts.permanentBytes += delta * bytes;
  } else {
    counts.expiring += delta;
    counts.expiringBytes += delta * bytes;
    for (const { expiresAt } of versions.siblings)
      counts.latestExpiryAt = Math.max(counts.latestExpiryAt, expiresAt);
  }
}

function isZero({ permanent, permanentBytes, expiring, expiringBytes }: KeyCounts): boolean {
  return permanent === 0 && expiring === 0 && permanentBytes === 0 && expiringBytes === 0;
}
