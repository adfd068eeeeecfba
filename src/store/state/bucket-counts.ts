/**
 * Counts the keys and bytes of each bucket in memory, so that listing buckets reads no data. Counts
 * are kept per partition, because a node must ignore the stale partitions that it no longer owns.
 * Tombstones are not counted. A key's bytes are its length plus the lengths of its values.
 *
 * Whether a listing shows a record can depend on the time, on a transaction, or on the kind of the bucket.
 * Such records are counted too. In a bucket that has none, the number of keys is exact.
 */

import type { BucketSize } from "../../core/base/key-counts.ts";
import type { Millis, Partition } from "../../model/base/ids.ts";
import { hasOwnToken, type Key } from "../../model/base/key.ts";
import { lockSiblingOf, storedValueOf, withoutLock } from "../../model/versions/locks.ts";
import { holdsValue, isField, type Sibling } from "../../model/versions/sibling.ts";
import { withoutTtlRecords } from "../../model/versions/ttl-records.ts";
import { type Versions, withSiblings } from "../../model/versions/versions.ts";
import { valueBytesOf } from "../encoding/record.ts";
import { ExpiryTimes } from "./expiry-times.ts";

/** A count can be negative while a delete is ahead of the startup scan. */
interface KeyCounts {
  /** Keys with a value that never expires. */
  permanent: number;
  permanentBytes: number;
  expiring: number;
  expiringBytes: number;
  /** Upper bound of the expiry times of the `expiring` keys. */
  latestExpiryAt: Millis;
  /** The numbers of records of these two kinds. A copy under a wrong token adds one to `uncertain`. */
  ordinary: number;
  uncertain: number;
}

/**
 * Whether a listing shows a record:
 * - `deleted`: never.
 * - `consistent`: always, also as a leftover in an ordinary bucket of the same name.
 * - `ordinary`: always in an ordinary bucket, and never in a consistent one.
 * - `uncertain`: only a read of the record can tell.
 */
type RecordKind = "deleted" | "consistent" | "ordinary" | "uncertain";

/** Limit on (partition, named bucket) pairs. Clients can use any number of bucket names. */
const entriesMax = 500_000;

/** The order in which the summary file stores the counts. */
const fields = [
  "permanent",
  "permanentBytes",
  "expiring",
  "expiringBytes",
  "latestExpiryAt",
  "ordinary",
  "uncertain",
] as const satisfies readonly (keyof KeyCounts)[];

export type SavedBucketCounts = readonly (readonly [
  partition: Partition,
  bucket: string,
  ...counts: number[],
])[];

export class BucketCounts {
  /** The consistent values among the `uncertain` records whose only uncertainty is their expiry time. */
  readonly expiries = new ExpiryTimes();
  readonly #byPartition: Map<string, KeyCounts>[] = [];
  /**
   * The partitions that the startup scan has yet to count. Their counts can be zero although the
   * bucket has keys, so their entries stay: deleting one would lose its `latestExpiryAt`.
   */
  readonly #unscanned = new Set<Partition>();
  #entryCount = 0;
  /** True once a bucket was left uncounted because of `entriesMax`. */
  hasOverflowed = false;

  /**
   * Counts a write. `storedBefore` is undefined for a new key, and `storedAfter` for a removed key. A caller
   * that knows `hasOwnToken(key)` passes it as `isOwnToken`, which saves an MD5 hash.
   */
  recordChange(
    partition: Partition,
    key: Key,
    storedBefore: Versions | undefined,
    storedAfter: Versions | undefined,
    isOwnToken?: boolean,
  ): void {
    const recordBefore = storedBefore && countedPartOf(storedBefore);
    const recordAfter = storedAfter && countedPartOf(storedAfter);
    const kindBefore = kindOf(recordBefore);
    const kindAfter = kindOf(recordAfter);
    if (kindBefore === "uncertain") this.#adjustExpiries(key, recordBefore!, -1);
    if (kindAfter === "uncertain") this.#adjustExpiries(key, recordAfter!, 1);
    const before = recordBefore && withoutLock(recordBefore);
    const after = recordAfter && withoutLock(recordAfter);
    const hadValue = before?.siblings.some(holdsValue);
    const hasValue = after?.siblings.some(holdsValue);
    // The lookup misses the CPU cache, and many overwrites change no count.
    const hasSameSize =
      hadValue && hasValue ? hasSameCounts(before!, after!) : !hadValue && !hasValue;
    if (hasSameSize && kindBefore === kindAfter) return;
    this.#byPartition[partition] ??= new Map();
    const buckets = this.#byPartition[partition];
    let counts = buckets.get(key.bucket);
    if (counts === undefined) {
      if (this.#entryCount >= entriesMax && key.bucket !== "") {
        this.hasOverflowed = true;
        return;
      }
      counts = zeroCounts();
      buckets.set(key.bucket, counts);
      this.#entryCount += 1;
    }
    if (before && hadValue && !hasSameSize) adjust(counts, key, before, -1);
    if (after && hasValue && !hasSameSize) adjust(counts, key, after, 1);
    adjustKind(counts, kindBefore, -1);
    adjustKind(counts, kindAfter, 1);
    // Listings omit a copy under a wrong token. The test hashes the key, so locks and overwrites skip it.
    const added = Number(kindBefore === "deleted") - Number(kindAfter === "deleted");
    if (added !== 0 && !(isOwnToken ?? hasOwnToken(key))) counts.uncertain += added;
    if (isZero(counts) && !this.#unscanned.has(partition)) {
      buckets.delete(key.bucket);
      this.#entryCount -= 1;
    }
  }

  #adjustExpiries(key: Key, record: Versions, delta: 1 | -1): void {
    const value = record.siblings.length === 1 ? storedValueOf(record) : undefined;
    if (value !== undefined && value.expiresAt > 0)
      this.expiries.adjust(key.bucket, value.expiresAt, delta, this.#unscanned.size === 0);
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
        ...fields.map((field) => counts[field]),
      ]),
    );
  }

  load(saved: SavedBucketCounts): void {
    for (const [partition, bucket, ...counts] of saved) {
      const entry = zeroCounts();
      for (const [at, field] of fields.entries()) entry[field] = counts[at]!;
      this.#byPartition[partition] ??= new Map();
      this.#byPartition[partition].set(bucket, entry);
    }
    this.#entryCount = saved.length;
  }

  /**
   * Returns the number of keys that a listing of the bucket shows in all partitions, or undefined if only
   * the records can tell. Call only after the startup scan has read every record.
   */
  exactCountOf(bucket: string, isConsistent: boolean): number | undefined {
    return this.#permanentCountOf(bucket, isConsistent, 0);
  }

  /**
   * Like `exactCountOf`, for a consistent bucket that may have TTLs. `now` must not be before an expiry
   * horizon or the cutoff of a GC watermark.
   */
  exactCountAt(bucket: string, now: Millis): number | undefined {
    const permanent = this.#permanentCountOf(bucket, true, this.expiries.totalOf(bucket));
    if (permanent === undefined) return undefined;
    const unexpired = this.expiries.countAfter(bucket, now);
    return unexpired === undefined ? undefined : permanent + unexpired;
  }

  /** Returns undefined unless the bucket has exactly `uncertainCount` uncertain records. */
  #permanentCountOf(
    bucket: string,
    isConsistent: boolean,
    uncertainCount: number,
  ): number | undefined {
    if (this.hasOverflowed) return undefined;
    let [permanent, uncertain] = [0, 0];
    for (const buckets of this.#byPartition) {
      const counts = buckets?.get(bucket);
      if (counts === undefined) continue;
      if (isConsistent && counts.ordinary > 0) return undefined;
      permanent += counts.permanent;
      uncertain += counts.uncertain;
    }
    return uncertain === uncertainCount ? permanent : undefined;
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
        const total = totals.getOrInsert(name, { name, keys: 0, bytes: 0 });
        total.keys += keys;
        total.bytes += Math.max(
          0,
          counts.permanentBytes + (hasUnexpired ? counts.expiringBytes : 0),
        );
      });
    }
    return [...totals.values()];
  }
}

function zeroCounts(): KeyCounts {
  return {
    permanent: 0,
    permanentBytes: 0,
    expiring: 0,
    expiringBytes: 0,
    latestExpiryAt: 0,
    ordinary: 0,
    uncertain: 0,
  };
}

/** A TTL record counts only through the expiry times that it gives to values. */
function countedPartOf(record: Versions): Versions {
  return withSiblings(record, withoutTtlRecords(record.siblings));
}

function kindOf(record: Versions | undefined): RecordKind {
  if (record === undefined || record.siblings.length === 0) return "deleted";
  if (lockSiblingOf(record) !== undefined || !record.siblings.every(isAlwaysVisible))
    return "uncertain";
  return storedValueOf(record) === undefined ? "ordinary" : "consistent";
}

/** A field or a degraded set can be hidden by the key's other siblings. */
function isAlwaysVisible(sibling: Sibling): boolean {
  const { expiresAt, role } = sibling;
  return expiresAt === 0 && holdsValue(sibling) && !isField(sibling) && role !== "degraded-set";
}

function adjustKind(counts: KeyCounts, kind: RecordKind, delta: 1 | -1): void {
  if (kind === "uncertain") counts.uncertain += delta;
  else if (kind === "ordinary") counts.ordinary += delta;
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

function isZero(counts: KeyCounts): boolean {
  const { permanent, permanentBytes, expiring, expiringBytes, ordinary, uncertain } = counts;
  return !(permanent || permanentBytes || expiring || expiringBytes || ordinary || uncertain);
}
