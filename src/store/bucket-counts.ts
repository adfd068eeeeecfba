/**
 * Counts the keys of each named bucket in memory, so that listing buckets reads no data. Counts are
 * kept per partition, because a node must ignore the stale partitions that it no longer owns.
 */
import type { Millis, Partition } from "../core/base/ids.ts";
import type { Versions } from "../core/versions/versions.ts";

/** A count can be negative while a delete is ahead of the startup scan. */
interface KeyCounts {
  permanent: number;
  expiring: number;
  /** Upper bound of the expiry times of the `expiring` keys. */
  latestExpiryAt: Millis;
}

/** Limit on (partition, bucket) pairs. Clients can use any number of bucket names. */
const entriesMax = 500_000;

export class BucketCounts {
  readonly #byPartition: Map<string, KeyCounts>[] = [];
  #entryCount = 0;
  /** True once a bucket was left uncounted because of `entriesMax`. */
  hasOverflowed = false;

  adjust(partition: Partition, bucket: string, { siblings }: Versions, delta: 1 | -1): void {
    if (bucket === "" || siblings.length === 0) return;
    this.#byPartition[partition] ??= new Map();
    const buckets = this.#byPartition[partition];
    let counts = buckets.get(bucket);
    if (counts === undefined) {
      if (this.#entryCount === entriesMax) {
        this.hasOverflowed = true;
        return;
      }
      counts = { permanent: 0, expiring: 0, latestExpiryAt: 0 };
      buckets.set(bucket, counts);
      this.#entryCount += 1;
    }
    if (siblings.some(({ expiresAt }) => expiresAt === 0)) counts.permanent += delta;
    else {
      counts.expiring += delta;
      for (const { expiresAt } of siblings)
        counts.latestExpiryAt = Math.max(counts.latestExpiryAt, expiresAt);
    }
    if (counts.permanent === 0 && counts.expiring === 0) {
      buckets.delete(bucket);
      this.#entryCount -= 1;
    }
  }

  /** Returns the buckets that may have an unexpired value in one of the partitions. */
  names(partitions: readonly Partition[], now: Millis): string[] {
    const names = new Set<string>();
    for (const partition of partitions) {
      this.#byPartition[partition]?.forEach(({ permanent, expiring, latestExpiryAt }, name) => {
        if (permanent > 0 || (expiring > 0 && latestExpiryAt > now)) names.add(name);
      });
    }
    return [...names];
  }
}
