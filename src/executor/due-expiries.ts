/**
 * The expired values that the executor has read and that no expiry horizon covers, until their tombstones
 * are stored. On a disk without any space, a read reports such a value as absent without that write. The
 * value then stays expired in this process, even if the clock steps back, and the write is repeated.
 */
import type { Millis } from "../model/base/ids.ts";
import { type Key, toMapKey } from "../model/base/key.ts";
import { stampOf } from "../model/versions/ballots.ts";
import { lockSiblingOf, sealedExpiry, storedValueOf } from "../model/versions/locks.ts";
import { compareDots, type Dot, isExpired, type Versions } from "../model/versions/versions.ts";

interface DueExpiry {
  readonly key: Key;
  /** Identifies the record. */
  readonly stamp: Dot;
  /** Until this time, a read does not try to write the tombstone. */
  retryAt: Millis;
}

/** Beyond this number, the read of an expired value needs disk space. */
const entriesMax = 1 << 18;
/** Every clock has passed this time. Unlike `sealedExpiry`, it makes a read write a tombstone. */
const dueExpiry = sealedExpiry + 1;
const retryIntervalMs = 1_000;
const retriedKeysMax = 256;

export class DueExpiries {
  readonly #entries = new Map<string, DueExpiry>();
  #nextRetryAt: Millis = 0;

  has(key: Key): boolean {
    return this.#get(key) !== undefined;
  }

  keys(): Key[] {
    return [...this.#entries.values()].map(({ key }) => key);
  }

  addIfExpired(key: Key, stored: Versions, wallTime: Millis): void {
    const value = storedValueOf(stored);
    if (value === undefined || !isExpired(value, wallTime) || lockSiblingOf(stored)) return;
    if (value.expiresAt === sealedExpiry) return;
    if (this.#entries.size < entriesMax && this.#find(key, stored) === undefined)
      this.#entries.set(toMapKey(key), { key, stamp: stampOf(stored)!, retryAt: 0 });
  }

  delete(key: Key): void {
    // The disk may have space again, so the other keys need not wait.
    if (this.#entries.size > 0 && this.#entries.delete(toMapKey(key))) this.#nextRetryAt = 0;
  }

  /** Returns the record, with its value expired by any clock if a read has found it expired. */
  apply(key: Key, stored: Versions): Versions {
    if (this.#find(key, stored) === undefined) return stored;
    return {
      ...stored,
      siblings: stored.siblings.map((one) => ({ ...one, expiresAt: dueExpiry })),
    };
  }

  /** Call if the disk has refused the tombstone. */
  postpone(now: Millis, key: Key): void {
    const entry = this.#get(key);
    if (entry !== undefined) entry.retryAt = now + retryIntervalMs;
  }

  isPostponed(now: Millis, key: Key, stored: Versions): boolean {
    return now < (this.#find(key, stored)?.retryAt ?? 0);
  }

  /** Returns the next keys whose tombstones to write again. */
  takeRetries(now: Millis): Key[] {
    const keys: Key[] = [];
    if (now < this.#nextRetryAt) return keys;
    this.#nextRetryAt = now + retryIntervalMs;
    for (const { key, retryAt } of this.#entries.values())
      if (now >= retryAt && keys.push(key) === retriedKeysMax) break;
    return keys;
  }

  /** Forgets the entry of an outdated record, or of a sealed value. Call only with the latest record. */
  dropIfReplaced(key: Key, stored: Versions): void {
    if (this.#entries.size === 0) return;
    const isSealed = storedValueOf(stored)?.expiresAt === sealedExpiry;
    if (isSealed || this.#find(key, stored) === undefined) this.delete(key);
  }

  #get(key: Key): DueExpiry | undefined {
    return this.#entries.size === 0 ? undefined : this.#entries.get(toMapKey(key));
  }

  #find(key: Key, stored: Versions): DueExpiry | undefined {
    const entry = this.#get(key);
    const stamp = entry && stampOf(stored);
    return stamp && compareDots(stamp, entry!.stamp) === 0 ? entry : undefined;
  }
}
