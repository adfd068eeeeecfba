/**
 * Visibility rules: which entries a reader sees, and which versions a flush or compaction must
 * keep.
 *
 * Live snapshots divide the sequence numbers into stripes. Versions in one stripe are visible to
 * the same readers, so only the newest in each stripe is kept. A version in stripe 0 (up to the
 * oldest snapshot) hides all older versions from every reader.
 *
 * Example: a key has versions 5, 8, 14 and 17, and one snapshot is open at sequence number 10.
 * Versions 5 and 8 are in stripe 0, and versions 14 and 17 are in stripe 1. A compaction keeps 8
 * for the snapshot and 17 for all newer readers, and drops 5 and 14.
 */

import { isExpiring, kindExpiring, kindTombstone } from "../base/cursor.ts";

/** The highest sequence number that a reader sees, and the time at which it evaluates expiry. */
export interface SnapshotMark {
  readonly sequence: number;
  readonly time: number;
}

export function isDeletedOrExpired(kind: number, expiry: number, time: number): boolean {
  return kind === kindTombstone || (isExpiring(kind) && expiry <= time);
}

export type RetentionAction = "keep" | "drop" | "tombstone";

/** Decides which versions to keep. Call `startKey`, then `decide` per version, newest first. */
export class VersionRetention {
  readonly #snapshots: readonly SnapshotMark[];
  readonly #now: number;
  /**
   * Number of snapshots older than the previous version of this key. `startKey` resets it to an
   * out-of-range value, so that the key's newest version is never treated as overwritten.
   */
  #previousSnapshotStripe = 0;

  /** `snapshots` must be in ascending sequence order. */
  constructor(snapshots: readonly SnapshotMark[], now: number) {
    this.#snapshots = snapshots;
    this.#now = now;
    this.startKey();
  }

  startKey(): void {
    this.#previousSnapshotStripe = this.#snapshots.length + 1;
  }

  /**
   * Decides whether to keep a version, drop it, or replace it with a tombstone. `mayExistDeeper`
   * means that a table outside this job may hold an older version, which a tombstone must hide.
   */
  decide(kind: number, sequence: number, expiry: number, mayExistDeeper: boolean): RetentionAction {
    const stripe = this.#snapshotStripeOf(sequence);
    const newer = this.#previousSnapshotStripe;
    if (stripe >= newer) return "drop";
    this.#previousSnapshotStripe = stripe;
    const isDeleted = kind === kindTombstone || this.#isExpiredFor(kind, expiry, stripe, newer);
    if (!isDeleted) return "keep";
    if (stripe === 0 && !mayExistDeeper) return "drop";
    return kind === kindTombstone ? "keep" : "tombstone";
  }

  /** True if no snapshot sees one of the two sequence numbers without the other. */
  isSameStripe(a: number, b: number): boolean {
    return this.#snapshotStripeOf(a) === this.#snapshotStripeOf(b);
  }

  /** Returns the sequence number to store: 0 if the version is visible to every snapshot. */
  storedSequence(sequence: number): number {
    return this.#snapshotStripeOf(sequence) === 0 ? 0 : sequence;
  }

  /** Returns the stripe of `sequence`: the number of snapshots that are too old to see it. */
  #snapshotStripeOf(sequence: number): number {
    const snapshots = this.#snapshots;
    let stripe = 0;
    let end = snapshots.length;
    while (stripe < end) {
      const middle = (stripe + end) >>> 1;
      if (snapshots[middle]!.sequence < sequence) stripe = middle + 1;
      else end = middle;
    }
    return stripe;
  }

  /** Whether the version has expired for every snapshot with an index in [from, to). */
  #isExpiredFor(kind: number, expiry: number, from: number, to: number): boolean {
    if (kind !== kindExpiring) return false;
    for (let stripe = from; stripe < to; stripe++) {
      // Index `snapshots.length` stands for reads without a snapshot, which use the current time.
      const time = this.#snapshots[stripe]?.time ?? this.#now;
      if (expiry > time) return false;
    }
    return true;
  }
}
