/**
 * Deletes one page of a `clear`. Most records are plain: they hold one small value, and no expiry time, lock,
 * receipt or pending write. Their deletes depend on nothing else in the record, so they share one tombstone and
 * one engine batch. Any other key takes the general update.
 */

import { validateKey } from "../core/requests/validate.ts";
import { type Key, keyOf } from "../model/base/key.ts";
import { lockSiblingOf, storedValueOf } from "../model/versions/locks.ts";
import { type Dot, noVersions } from "../model/versions/versions.ts";
import type { Commit, ListedKey, LocalCalls, LocalDeletes } from "../protocol/local-calls.ts";
import type { NewestRecords } from "../store/records/newest-records.ts";
import type { CachedRecord } from "../store/records/record-cache.ts";
import { decline, type KeyAccess } from "./key-access.ts";

export interface DeleteDeps extends Pick<LocalCalls, "update"> {
  readonly records: NewestRecords;
  newAccess(): KeyAccess;
  isHeld(key: Key): boolean;
}

/** A page reads all of its plain records before they count as pending writes, so this bounds its memory. */
const plainRecordBytesMax = 2 << 10;
const deletion = { kind: "delete", condition: undefined } as const;

/** `usesEntries` saves the read of each key that has an `entry`. */
export function deletePage(
  deps: DeleteDeps,
  keys: readonly ListedKey[],
  usesEntries: boolean,
): LocalDeletes {
  const { records } = deps;
  const { term } = deps.newAccess();
  const plainKeys: ListedKey[] = [];
  const plain: CachedRecord[] = [];
  const skipped = new Set<ListedKey>();
  const commits = new Set<Commit>();
  try {
    for (const listed of keys) {
      const key = keyOf(listed.bucket, listed.bytes);
      if (deps.isHeld(key) || records.isCongested || validateKey(key) !== undefined) {
        skipped.add(listed);
        continue;
      }
      const record = records.pin(key, usesEntries ? listed.entry : undefined);
      const version = plainVersionOf(record);
      // If a ballot is higher than the executor's, the general update raises that first.
      if (version && term.isAtOrAbove(version) && records.collectedBallotOf(key) <= term.ballot) {
        plainKeys.push(listed);
        plain.push(record);
        continue;
      }
      const outcome = deps.update(key, deletion);
      records.unpin(record);
      if (outcome?.kind !== "updated") skipped.add(listed);
      else if (outcome.commit !== undefined) commits.add(outcome.commit);
    }
    const commit = plain.length > 0 ? writeTombstones(deps.newAccess(), plain) : undefined;
    if (commit !== undefined) commits.add(commit);
    else for (const listed of plainKeys) skipped.add(listed);
  } finally {
    for (const record of plain) records.unpin(record);
  }
  return { skipped, commits };
}

/** Returns the version of a plain record's value, and undefined for any other record. */
function plainVersionOf({ load, lastWrite, state }: CachedRecord): Dot | undefined {
  if (load !== undefined || lastWrite !== undefined) return undefined;
  const { versions, bytes } = state;
  const { vector, dots, siblings, receipts } = versions;
  if (siblings.length !== 1 || vector.length + dots.length > 0 || receipts !== undefined)
    return undefined;
  if (bytes > plainRecordBytesMax || lockSiblingOf(versions) !== undefined) return undefined;
  const value = storedValueOf(versions);
  return value?.expiresAt === 0 && value.logId === undefined ? value.dot : undefined;
}

/** Returns undefined if the store refuses the write. */
function writeTombstones(access: KeyAccess, records: readonly CachedRecord[]): Commit | undefined {
  const versions = access.recordOf(noVersions, undefined, access.term.nextDot());
  try {
    access.writeAll(records.map(({ key }) => ({ key, versions })));
    return access.commit;
  } catch (error) {
    return decline(error);
  }
}
