/**
 * Counts the consistent values of each bucket by expiry time, so that a sole member counts a bucket that has
 * TTLs without reading it. The startup scan and every write update the counts (bucket-counts.ts).
 *
 * A count needs only the times that are still ahead. To bound its memory, a bucket with too many distinct
 * times forgets the earlier half, and has an exact count again once the clock has passed them.
 *
 * A record whose value an expiry horizon has sealed no longer shows its time. That time stays in the
 * bucket until it is forgotten, and does not count while the clock is past the horizon.
 */

import type { Millis } from "../../model/base/ids.ts";
import { sealedExpiry } from "../../model/versions/locks.ts";

interface BucketExpiries {
  /** The number of values with an expiry time, including expired ones. */
  total: number;
  /** Times up to this one are not counted in `byTime`. */
  forgottenUntil: Millis;
  /** A count can be negative while a write is ahead of the startup scan. */
  readonly byTime: Map<Millis, number>;
}

export type SavedExpiryTimes = readonly (readonly [
  bucket: string,
  total: number,
  forgottenUntil: Millis,
  byTime: readonly (readonly [Millis, number])[],
])[];

/** The most distinct times in one bucket. */
export const expiryTimesMax = 32_768;

export class ExpiryTimes {
  readonly #buckets = new Map<string, BucketExpiries>();

  /** `isScanned` is false while the startup scan may still count earlier values of the bucket. */
  adjust(bucket: string, expiresAt: Millis, delta: 1 | -1, isScanned: boolean): void {
    const expiries = this.#buckets.getOrInsertComputed(bucket, newBucketExpiries);
    const { byTime } = expiries;
    expiries.total += delta;
    if (expiries.total === 0 && isScanned) this.#buckets.delete(bucket);
    else if (expiresAt > expiries.forgottenUntil) {
      const count = (byTime.get(expiresAt) ?? 0) + delta;
      if (count === 0) byTime.delete(expiresAt);
      else if (byTime.set(expiresAt, count).size > expiryTimesMax) forgetEarlierHalf(expiries);
    }
  }

  totalOf(bucket: string): number {
    return this.#buckets.get(bucket)?.total ?? 0;
  }

  /** Returns the number of the bucket's values that expire after `now`, or undefined if that is unknown. */
  countAfter(bucket: string, now: Millis): number | undefined {
    const expiries = this.#buckets.get(bucket);
    if (expiries === undefined) return 0;
    if (now < expiries.forgottenUntil) return undefined;
    let unexpired = 0;
    for (const [time, count] of expiries.byTime) if (time > now) unexpired += count;
    return unexpired;
  }

  save(): SavedExpiryTimes {
    return Array.from(this.#buckets, ([bucket, { total, forgottenUntil, byTime }]) => [
      bucket,
      total,
      forgottenUntil,
      [...byTime],
    ]);
  }

  load(saved: SavedExpiryTimes): void {
    for (const [bucket, total, forgottenUntil, byTime] of saved)
      this.#buckets.set(bucket, { total, forgottenUntil, byTime: new Map(byTime) });
  }
}

function newBucketExpiries(): BucketExpiries {
  return { total: 0, forgottenUntil: sealedExpiry, byTime: new Map() };
}

function forgetEarlierHalf(expiries: BucketExpiries): void {
  const times = Float64Array.from(expiries.byTime.keys()).sort();
  const forgotten = times.subarray(0, times.length >>> 1);
  for (const time of forgotten) expiries.byTime.delete(time);
  expiries.forgottenUntil = forgotten.at(-1)!;
}
