/** Merges the pages that several replicas returned for one listing. */

import { compare } from "../../../native-free-engine/base/bytes.ts";
import type { Millis } from "../../model/base/ids.ts";
import { hasOwnToken, isSameKey, type Key } from "../../model/base/key.ts";
import type { BucketResolver, Consistency } from "../../model/ring/ring-state.ts";
import { isResponseKey } from "../../model/updates/idempotency.ts";
import { stampOf } from "../../model/versions/ballots.ts";
import { lockSiblingOf, storedValueOf } from "../../model/versions/locks.ts";
import { mergerFor } from "../../model/versions/lww-merge.ts";
import {
  compareDots,
  type Dot,
  type Entry,
  isSameDot,
  noVersions,
  type Versions,
} from "../../model/versions/versions.ts";
import { lockRecord } from "../../protocol/codec/transaction.ts";
import type { PageEntry } from "../../protocol/commands.ts";
import { withOneValue } from "../requests/visible.ts";
import { hasOnlyExpiredValues } from "./expired-runs.ts";
import { type ListingRule, listedRecordOf, pageEntryOf } from "./listed-record.ts";

export interface ReplicaPage {
  readonly entries: readonly Entry[];
  /** True if the page reaches the end of the listing. */
  readonly isEnd: boolean;
  /** The last key that the replica examined. Default: that of its last entry. */
  readonly scannedTo?: Key | undefined;
  /** For a watch, the time on the replica's clock when it read the page. */
  readonly wallTime?: Millis | undefined;
}

/** The order of the entries in each page. */
export type KeyOrder = (a: Key, b: Key) => number;

export interface SnapshotQuorum {
  /** The number of pages that cover the key's partition. */
  readonly replyCount: number;
  readonly majority: number;
}

export interface MergePagesOptions {
  readonly order: KeyOrder;
  resolverOf(bucket: string): BucketResolver;
  /** Default: none. */
  readonly consistentBuckets?: ReadonlyMap<string, Consistency>;
  /** The majority of a consistent key's owners. A write in fewer pages is unconfirmed. Default: 1. */
  readonly majorityOf?: ((key: Key) => number) | undefined;
  /** Omits the keys of `consistentBuckets`. */
  readonly ordinaryOnly?: boolean | undefined;
  /** The replicas have computed each token from its key, so none needs a check. */
  readonly isFromKeyIndex?: boolean;
  readonly limit: number;
  readonly keysOnly?: boolean | undefined;
  /** Lists every key that may have a value, and reports none as unconfirmed: the watcher reads each. */
  readonly isForWatch?: boolean;
  /** The pages come from snapshots of a consistent bucket. A locked entry keeps its lock. */
  readonly isSnapshot?: boolean;
  /** For a snapshot. With it, a record is that of the majority whose copies are oldest. */
  readonly snapshotQuorumOf?: ((key: Key) => SnapshotQuorum) | undefined;
  readonly now: Millis;
}

export interface MergedPage {
  readonly entries: readonly PageEntry[];
  /** The next page starts after this key. Undefined at the end of the listing. */
  readonly next: Key | undefined;
  /** The indices of the entries that are locked, or may not be committed. Each must be read again. */
  readonly unconfirmedAt: readonly number[];
  /** True if one of them is not locked, or if snapshots differ, so that another owner's page may decide. */
  readonly lacksCopies: boolean;
  /** The tombstones of consistent keys that a majority has. Empty without the option `majorityOf`. */
  readonly committedDeletes: readonly Entry[];
  /** Likewise, the expired values that a majority has, in runs that no listed key interrupts. */
  readonly committedExpiries: readonly (readonly Entry[])[];
}

/** A page ends at this many unconfirmed keys. Their reads run at once, and each returns a whole value. */
export const unconfirmedKeysMax = 64;

/**
 * Merges the replicas' pages up to the last key that all of them cover. Beyond that key, a replica
 * may hold versions or tombstones that it has not sent yet.
 */
export function mergePages(pages: readonly ReplicaPage[], options: MergePagesOptions): MergedPage {
  const { order, now } = options;
  const endKey = endKeyOf(pages, order);
  const all = sortedEntriesOf(pages, order);
  const merged: PageEntry[] = [];
  const unconfirmedAt: number[] = [];
  const committedDeletes: Entry[] = [];
  const committedExpiries: Entry[][] = [];
  const committed = { committedDeletes, committedExpiries };
  /** The number of listed keys before the last run of `committedExpiries`. */
  let runAt = -1;
  let lacksCopies = false;
  let at = 0;
  let last: Key | undefined;
  while (at < all.length) {
    const { key } = all[at]!;
    if (endKey !== undefined && order(key, endKey) > 0) break;
    if (merged.length === options.limit || unconfirmedAt.length === unconfirmedKeysMax)
      return { entries: merged, next: last, unconfirmedAt, lacksCopies, ...committed };
    const resolver = options.resolverOf(key.bucket);
    const merge = mergerFor(resolver === "lww", now);
    const from = at;
    let { versions } = all[at]!;
    for (at += 1; at < all.length && isSameKey(all[at]!.key, key); at++) {
      versions = merge(versions, all[at]!.versions);
    }
    last = key;
    const quorum = options.snapshotQuorumOf?.(key);
    if (quorum !== undefined) {
      const copies = oldestMajorityOf(all.slice(from, at), quorum);
      if (quorum.replyCount > quorum.majority) versions = copies.reduce(merge);
      lacksCopies ||= compareStamps(copies[0]!, copies.at(-1)!) !== 0;
    }
    const consistency = options.consistentBuckets?.get(key.bucket);
    // A pending bucket may stay ordinary, or already be consistent in a later ring.
    if (options.ordinaryOnly && consistency && withOneValue(versions).siblings.length > 0) continue;
    const isConsistent = options.isSnapshot || (consistency !== undefined && !consistency.pending);
    const rule = { now, resolver, isConsistent };
    const record = listedRecordOf(versions, rule);
    const { view, isLocked } = record;
    versions = record.versions;
    const majority = (isConsistent && options.majorityOf?.(key)) || 1;
    const isUnconfirmed =
      isLocked || (majority > 1 && !hasCopies(versions, all.slice(from, at), majority));
    const isTombstone = versions.siblings.length === 0 && stampOf(versions) !== undefined;
    const isCommitted = isConsistent && options.majorityOf !== undefined && !isUnconfirmed;
    if (isCommitted && isTombstone) committedDeletes.push({ key, versions });
    else if (isCommitted && view.values.length === 0 && hasOnlyExpiredValues(versions, now)) {
      if (runAt !== merged.length) committedExpiries.push([]);
      runAt = merged.length;
      committedExpiries.at(-1)!.push({ key, versions });
    }
    // An ordinary tombstone may be lost with a minority of the owners, which leaves the others' value.
    const isListed =
      view.values.length > 0 ||
      isUnconfirmed ||
      (options.isForWatch && !isConsistent && hasAnyValue(all.slice(from, at), rule));
    if (!isListed) continue;
    if (options.isForWatch && view.values.length === 0 && isResponseKey(key)) continue;
    if (!options.isFromKeyIndex && !hasOwnToken(key)) continue;
    if (isLocked && options.isSnapshot) {
      merged.push({ key, versions: withClientLock(versions) });
      continue;
    }
    if (isUnconfirmed && !options.isForWatch) {
      unconfirmedAt.push(merged.length);
      lacksCopies ||= !isLocked;
    }
    // A watch must read an unconfirmed key, so it does not get the value.
    const omitsValue = options.keysOnly || (isUnconfirmed && options.isForWatch);
    merged.push(omitsValue ? { key, versions: noVersions } : pageEntryOf(key, record, rule));
  }
  return { entries: merged, next: endKey, unconfirmedAt, lacksCopies, ...committed };
}

/** True if every page lists the same keys, as replicas that are up to date do. */
export function haveSameKeys(pages: readonly ReplicaPage[]): boolean {
  const first = pages[0]?.entries;
  return pages.every(
    ({ entries }) =>
      entries === first ||
      (entries.length === first!.length &&
        entries.every(({ key }, at) => isSameKey(key, first![at]!.key))),
  );
}

/** The entries of one key keep the order of their pages. */
export function sortedEntriesOf(pages: readonly ReplicaPage[], order: KeyOrder): readonly Entry[] {
  if (pages.length === 1) return pages[0]!.entries;
  if (!haveSameKeys(pages))
    return pages.flatMap(({ entries }) => entries).sort((a, b) => order(a.key, b.key));
  // Saves the sort, and the slow `flatMap`.
  const all: Entry[] = [];
  for (const at of pages[0]?.entries.keys() ?? [])
    for (const { entries } of pages) all.push(entries[at]!);
  return all;
}

/** Returns the last key that all pages cover, or undefined if all reach the end of the listing. */
export function endKeyOf(pages: readonly ReplicaPage[], order: KeyOrder): Key | undefined {
  let end: Key | undefined;
  for (const { entries, isEnd, scannedTo } of pages) {
    const last = isEnd ? undefined : (scannedTo ?? entries.at(-1)?.key);
    if (last !== undefined && (end === undefined || order(last, end) < 0)) end = last;
  }
  return end;
}

function hasAnyValue(copies: readonly Entry[], rule: ListingRule): boolean {
  return copies.some(({ versions }) => listedRecordOf(versions, rule).view.values.length > 0);
}

/**
 * Whether `count` of the entries have the record's value, or its tombstone, under one stamp. Copies with
 * different stamps do not commit a write: another owner's record may lie between them, and replace it.
 */
function hasCopies(record: Versions, entries: readonly Entry[], count: number): boolean {
  const write = lastWriteOf(record);
  if (write === undefined) return true;
  return entries.some(({ versions }) => {
    if (!isSameDot(write, lastWriteOf(versions))) return false;
    const stamp = stampOf(versions)!;
    let copies = 0;
    for (const other of entries) if (isSameDot(stamp, stampOf(other.versions))) copies += 1;
    return copies >= count;
  });
}

/**
 * Every majority of the snapshots has each acknowledged write. A write that the oldest majority lacks was
 * therefore not acknowledged, and its sender may have cancelled it since.
 *
 * Example: of three owners, only the leader has stored version 5, and the others have version 4. The
 * result is the two copies of version 4. Without the third reply, it is one copy of each version.
 */
function oldestMajorityOf(entries: readonly Entry[], quorum: SnapshotQuorum): Versions[] {
  const copies = entries.map(({ versions }) => versions);
  while (copies.length < quorum.replyCount) copies.push(noVersions);
  return copies.sort(compareStamps).slice(0, quorum.majority);
}

/** A record without a stamp comes first. */
function compareStamps(a: Versions, b: Versions): number {
  const [left, right] = [stampOf(a), stampOf(b)];
  if (left !== undefined && right !== undefined) return compareDots(left, right);
  return Number(left !== undefined) - Number(right !== undefined);
}

/** A restamp does not change the dot of a value. */
function lastWriteOf(versions: Versions): Dot | undefined {
  return storedValueOf(versions)?.dot ?? stampOf(versions);
}

/**
 * A client reads the commit records of a snapshot, but needs only their writes, not their receipts. A client
 * of protocol 7 cannot decode a read lock or a log ID, and would miss the commit that it records.
 */
function withClientLock(versions: Versions): Versions {
  const sibling = lockSiblingOf(versions)!;
  const lock = lockRecord.decode(sibling.value);
  const hasExtras = lock?.writes?.some((one) => one.receipts ?? one.response ?? one.written?.logId);
  if (lock === undefined || (!lock.isReadLock && !hasExtras)) return versions;
  const writes = lock.writes?.map(({ key, written }) => {
    return { key, written: written && { values: written.values, expiresAt: written.expiresAt } };
  });
  const value = lockRecord.encode({ ...lock, writes, isReadLock: undefined });
  return { ...versions, siblings: versions.siblings.with(-1, { ...sibling, value }) };
}

const encoder = new TextEncoder();

/** Orders keys as the store does: by token, then bucket, then key bytes. */
export function compareKeys(a: Key, b: Key): number {
  if (a.high !== b.high) return a.high - b.high;
  if (a.low !== b.low) return a.low - b.low;
  if (a.bucket !== b.bucket) {
    const [left, right] = [encoder.encode(a.bucket), encoder.encode(b.bucket)];
    return left.length - right.length || compare(left, right);
  }
  return compare(a.bytes, b.bytes);
}
