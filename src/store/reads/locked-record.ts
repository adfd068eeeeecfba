/**
 * Decides what a view shows of a locked key. A sole member takes no locks, but its records can have those of
 * an older release or of a larger cluster. Their transaction has committed if the lock of its primary key
 * holds the new values, and the primary keeps that lock until every other key has its value.
 */

import { compare } from "../../../native-free-engine/base/bytes.ts";
import { committedWritesOf, lockOf } from "../../core/consistent/lock-steps.ts";
import { type Key, keyOf } from "../../model/base/key.ts";
import { withoutLock } from "../../model/versions/locks.ts";
import { noVersions, type Versions } from "../../model/versions/versions.ts";

/** Returns the key's record as the recovery of its lock will leave it. `read` must read one instant. */
export async function resolveLock(
  key: Key,
  bucketEpoch: number,
  read: (key: Key) => Promise<Versions>,
): Promise<Versions> {
  const stored = await read(key);
  const lock = lockOf(stored, bucketEpoch);
  if (lock === undefined || lock.isReadLock) return withoutLock(stored);
  const writes = committedWritesOf(lock, await read(keyOf(key.bucket, lock.primary)));
  const written = writes?.find((write) => compare(write.key, key.bytes) === 0)?.written;
  if (written === undefined) return withoutLock(stored);
  const { values, expiresAt, logId } = written;
  const fields = { dot: lock.reserved, operation: undefined, time: lock.time, expiresAt };
  const siblings = values.map((value) => ({ ...fields, value, ...(logId && { logId }) }));
  return { ...noVersions, siblings };
}
