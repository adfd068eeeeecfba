/**
 * Keeps the result of an `expire` beside a concurrent write that gave no TTL.
 *
 * An `expire` changes the expiry time of the values that it read, under their own dots. A concurrent
 * `modify`, `update` or patch supersedes those dots, and stores the old expiry time again. So an `expire`
 * also stores a TTL record: a sibling with the role `ttl`, its own dot, the new expiry time, and no value.
 * Only a write that has read the record supersedes it. The record holds no value, so it cannot undo a
 * concurrent delete.
 *
 * Only a key's newest record counts. It governs a follower (lifetimes.ts), which then takes the record's
 * expiry time and expiry version, if all of these hold:
 *
 * 1. The follower has a lower expiry version, so it has not seen the `expire`.
 * 2. The follower was written before the record's expiry time.
 * 3. The follower had not expired by the record's `since`. Otherwise an `expire` would bring back an
 *    earlier value of the key that is still stored.
 *
 * For example, a value expires at 60, and the function of an `update` reads it at 10. At 20, an `expire`
 * removes the TTL, and stores a record that never expires. At 30, the `update` replaces the value by a
 * follower that expires at 60. The record governs that follower, so it never expires.
 *
 * A `set`, a `put` and a write with its own TTL are no followers. They keep their expiry time, as if the
 * `expire` had run first.
 *
 * A merge never applies a record, because its result would then depend on the order of merges. Reads apply
 * it, and a write stores the applied times before it supersedes the record.
 */
import type { Millis } from "../base/ids.ts";
import {
  expiryVersionOf,
  latestExpiryVersionOf,
  sinceFor,
  sinceOf,
  withEffectiveExpiry,
} from "./lifetimes.ts";
import {
  type Dot,
  holdsValue,
  isExpired,
  isTtlRecord,
  type Sibling,
  withExpiry,
  withOptionalFields,
} from "./sibling.ts";

/** The contents of a TTL record. */
export interface TtlChange {
  /** 0 means never. */
  readonly expiresAt: Millis;
  /** See `expiryVersionOf`. */
  readonly version: Millis;
  /** The record does not govern a value that had expired by this time. */
  readonly since: Millis;
}

/** A TTL record as a read returns it, for the put of a follower (missed-ttl-record.ts). */
export interface TtlRecordRead extends TtlChange {
  readonly dot: Dot;
}

const noBytes = new Uint8Array(0);

export function newTtlRecord(dot: Dot, time: Millis, change: TtlChange): Sibling {
  const { expiresAt, version, since } = change;
  return withOptionalFields(
    { dot, operation: undefined, time, expiresAt, value: noBytes },
    { expirySetAt: version, role: "ttl", since: sinceFor(time, since) },
  );
}

/**
 * Returns the `since` of a record that is written at `now`, after a read of `stored`. It continues that of the
 * previous record, so that repeated `expire` calls still govern a follower that missed all of them.
 */
export function ttlSinceOf(stored: readonly Sibling[], now: Millis): Millis {
  const previous = newestTtlRecordOf(stored);
  const values = timedValuesOf(stored).filter(holdsValue);
  const isContinued =
    previous !== undefined && values.some((one) => hasTtlOf(previous, one) && !isExpired(one, now));
  let since = isContinued ? sinceOf(previous) : now;
  for (const one of values) if (isExpired(one, now)) since = Math.max(since, one.expiresAt);
  return since;
}

/** Of two records with one version, the earlier expiry time wins, as in a merge of two copies of a value. */
export function newestTtlRecordOf(siblings: readonly Sibling[]): Sibling | undefined {
  let newest: Sibling | undefined;
  for (const one of siblings) {
    if (!isTtlRecord(one)) continue;
    if (newest === undefined || isNewerRecord(one, newest)) newest = one;
  }
  return newest;
}

/** Returns the newest record, if the unexpired siblings `visible` have its expiry time and no later one. */
export function ttlRecordReadFrom(
  stored: readonly Sibling[],
  visible: readonly Sibling[],
): TtlRecordRead | undefined {
  const record = newestTtlRecordOf(stored);
  if (record === undefined) return undefined;
  const version = expiryVersionOf(record);
  if (latestExpiryVersionOf(visible) !== version) return undefined;
  return { dot: record.dot, expiresAt: record.expiresAt, version, since: sinceOf(record) };
}

function isNewerRecord(a: Sibling, b: Sibling): boolean {
  const order = expiryVersionOf(a) - expiryVersionOf(b);
  return order === 0 ? (a.expiresAt || Infinity) < (b.expiresAt || Infinity) : order > 0;
}

/** Whether the value has the expiry time of the record, or that of a later change. */
export function hasTtlOf(record: Sibling, { expirySetAt = -1 }: Sibling): boolean {
  return expirySetAt >= expiryVersionOf(record);
}

/**
 * Returns the siblings in the same order, with the record's expiry in each one that it governs. The result
 * may be stored. It is the same list if nothing changes.
 */
export function withTtlApplied(siblings: readonly Sibling[]): readonly Sibling[] {
  const record = siblings.length < 2 ? undefined : newestTtlRecordOf(siblings);
  if (record === undefined || !siblings.some((one) => hasMissed(one, record))) return siblings;
  const version = expiryVersionOf(record);
  // An `expire` that saw counts has also stored them with the role `expire`. That sibling decides when
  // later counts expire, because it applies only until the counter is reset (lifetimes.ts).
  const sawCounts = siblings.some((one) => one.role === "expire" && hasTtlOf(record, one));
  const others = siblings.filter((one) => !isTtlRecord(one));
  const timed = withEffectiveExpiry(others);
  const governed = new Set(
    others.filter(
      (one, i) =>
        hasMissed(one, record) &&
        !isExpired(timed[i]!, sinceOf(record)) &&
        !(sawCounts && one.role === "crdt"),
    ),
  );
  if (governed.size === 0) return siblings;
  return siblings.map((one) =>
    governed.has(one) ? withExpiry(one, record.expiresAt, version) : one,
  );
}

function hasMissed(sibling: Sibling, record: Sibling): boolean {
  return (
    sibling.followsExpiry === true &&
    expiryVersionOf(sibling) < expiryVersionOf(record) &&
    !isExpired(record, sibling.time)
  );
}

/** Applies the TTL records, and omits them. Returns the same list if it has none. */
export function withoutTtlRecords(siblings: readonly Sibling[]): readonly Sibling[] {
  if (!siblings.some(isTtlRecord)) return siblings;
  return withTtlApplied(siblings).filter((one) => !isTtlRecord(one));
}

/** Returns the siblings other than TTL records, each with the time at which it expires. Never store them. */
export function timedValuesOf(siblings: readonly Sibling[]): readonly Sibling[] {
  return withEffectiveExpiry(withoutTtlRecords(siblings));
}

/**
 * Whether a write that has read the record must leave it, because another follower may still arrive that has
 * missed it. `written` is the write's new sibling. The record must not govern that sibling.
 */
export function keepsTtlRecord(record: Sibling, written: Sibling): boolean {
  if (!written.followsExpiry) return false;
  return expiryVersionOf(written) === expiryVersionOf(record) || isExpired(record, written.time);
}
