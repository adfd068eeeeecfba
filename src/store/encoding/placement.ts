/**
 * Decides which engine entries hold a data record. A key has two: its key entry sorts by bucket and key, and
 * its token entry sorts by token (keyspace.ts). Both are always written in one batch.
 *
 *   record                                key entry      token entry
 *   with a value                          the record     its header
 *   deleted                               none or empty  the record
 *   locked, or before cluster protocol 8  empty          the record
 *
 * So a listing reads the key entries in order, and needs no point read. Merkle trees and tombstone GC read
 * the token entries in order, and read no value. A tombstone has no key entry, because each scan of a queue
 * would otherwise pass all the keys that were deleted before.
 *
 * A local database needs no token order until it gets a peer. It therefore omits the token entry of a small
 * consistent record that tombstone GC need not visit, and stores no tombstone of that kind (`omitsHeaders`).
 *
 * Each row of the table is valid for a record with a value, and engine/read-record.ts finds it in either entry.
 */

import { type BatchOperation, valueBytesMax } from "../../../native-free-engine/index.ts";
import { mayLeaveIndex } from "../../core/pages/unindexed-deletes.ts";
import { ClusterError } from "../../errors.ts";
import type { Key } from "../../model/base/key.ts";
import { keyOrderedRecords, supports } from "../../model/ring/features.ts";
import { isSoleMember, type RingState } from "../../model/ring/ring-state.ts";
import { isBallot, stampOf } from "../../model/versions/ballots.ts";
import { hasCausalMetadata } from "../../model/versions/gc-watermark.ts";
import { lockSiblingOf } from "../../model/versions/locks.ts";
import { hasOnlyTtlRecords, holdsValue } from "../../model/versions/sibling.ts";
import { isEmpty, type Versions } from "../../model/versions/versions.ts";
import type { ActorIndex } from "./actor-table.ts";
import { encodeHeader, encodeKeyEntry, encodeRecord } from "./record.ts";

/** The settings that decide how records are stored. */
export interface Layout {
  /** Whether to store a time with each version vector entry, so truncation can drop the oldest. */
  readonly keepTimes: boolean;
  /** False until the switch to cluster protocol 8, so that release 0.7.0 can still open the directory. */
  readonly usesKeyEntries: boolean;
  /**
   * Which deletes remove the key entry in their own batch: `none` without a saved ring, `all` on a sole
   * member, and otherwise those of `ordinary` keys.
   */
  readonly unindexedDeletes: "none" | "ordinary" | "all";
  /** Set only on a sole member, and only while the key index knows of it (`KeyIndex.lacksHeaders`). */
  readonly omitsHeaders: boolean;
}

/** The values of a key's entries. An undefined entry is deleted. */
export interface PlacedRecord {
  readonly keyEntry: Uint8Array | undefined;
  readonly tokenEntry: Uint8Array | undefined;
  /** The size of the record without its marker, or 0 if the record is removed. */
  readonly recordBytes: number;
}

/** With its metadata, such a value stays below the 1,024 bytes from which the engine uses a blob file. */
const headerlessValueBytesMax = 900;
const noBytes = new Uint8Array(0);
const removed: PlacedRecord = { keyEntry: undefined, tokenEntry: undefined, recordBytes: 0 };

export function layoutOf(ring: RingState | undefined, keepTimes: boolean): Layout {
  const fixed = { keepTimes, omitsHeaders: false };
  if (ring === undefined) return { ...fixed, usesKeyEntries: false, unindexedDeletes: "none" };
  const isSole = ring.members.some(({ id }) => isSoleMember(ring, id));
  const usesKeyEntries = supports(ring, keyOrderedRecords);
  return { ...fixed, usesKeyEntries, unindexedDeletes: isSole ? "all" : "ordinary" };
}

/** Whether the ring allows `omitsHeaders`. */
export function mayOmitHeaders({ usesKeyEntries, unindexedDeletes }: Layout): boolean {
  return usesKeyEntries && unindexedDeletes === "all";
}

/**
 * Encodes the entries of a key that has its own token. The next call overwrites the returned bytes.
 * Throws VALUE_TOO_LARGE if the engine cannot store the record.
 */
export function placeRecord(
  key: Key,
  versions: Versions,
  actors: ActorIndex,
  layout: Layout,
): PlacedRecord {
  if (layout.usesKeyEntries && belongsInKeyEntry(versions)) {
    const options = encodeOptionsFor(versions, layout);
    const hasHeader = !layout.omitsHeaders || needsHeader(versions);
    const keyEntry = encodeKeyEntry(versions, actors, options, hasHeader);
    // A record of exactly the engine's limit has no room for the marker.
    if (keyEntry.length <= valueBytesMax) {
      const tokenEntry = hasHeader ? encodeHeader(versions, actors, options) : undefined;
      return { keyEntry, tokenEntry, recordBytes: keyEntry.length - 1 };
    }
  }
  const placed = placeByToken(versions, actors, layout);
  if (placed === removed || leavesIndex(key, versions, layout)) return placed;
  return { keyEntry: noBytes, tokenEntry: placed.tokenEntry, recordBytes: placed.recordBytes };
}

/** Like `placeRecord`, for a record that never has a key entry: a hint, or a copy under a wrong token. */
export function placeByToken(versions: Versions, actors: ActorIndex, layout: Layout): PlacedRecord {
  if (isEmpty(versions)) return removed;
  const record = encodeRecord(versions, actors, encodeOptionsFor(versions, layout));
  if (record.length <= valueBytesMax)
    return { keyEntry: undefined, tokenEntry: record, recordBytes: record.length };
  throw new ClusterError(
    "VALUE_TOO_LARGE",
    `the key's siblings total ${record.length} bytes, over the limit of ${valueBytesMax}`,
  );
}

/** A sole member has no replica that could bring back the deleted value. */
export function omitsTombstone(versions: Versions, { omitsHeaders }: Layout): boolean {
  return omitsHeaders && isBareTombstone(versions);
}

/** True for the tombstone of a consistent key that holds nothing but its stamp. */
export function isBareTombstone(versions: Versions): boolean {
  const { siblings, vector, dots, operations, receipts } = versions;
  if (siblings.length > 0 || receipts !== undefined) return false;
  return vector.length === 1 && dots.length + operations.length === 0 && isBallot(vector[0]!.actor);
}

/** Sweeps find their records through the token entries, and a listing of keys reads a large record's header. */
function needsHeader(versions: Versions): boolean {
  const { siblings, receipts } = versions;
  const { dot, expiresAt, value } = siblings[0]!;
  if (siblings.length > 1 || receipts !== undefined || !isBallot(dot.actor)) return true;
  return expiresAt !== 0 || value.length > headerlessValueBytesMax || hasCausalMetadata(versions);
}

export function entryWrite(key: Uint8Array, value: Uint8Array | undefined): BatchOperation {
  return value === undefined ? { type: "del", key } : { type: "put", key, value };
}

/**
 * A header has no values, but the statistics read those of two kinds of record: a lock's content
 * (stored-locks.ts), and the counters beside a degraded set (lifetimes.ts). Such records stay in the token entry.
 */
export function belongsInKeyEntry(versions: Versions): boolean {
  let hasValue = false;
  for (const sibling of versions.siblings) {
    if (sibling.role === "degraded-set") return false;
    hasValue ||= holdsValue(sibling);
  }
  return hasValue && lockSiblingOf(versions) === undefined;
}

/** The tombstone of a consistent key that has other replicas keeps its key entry until `RecordStore.unindex`. */
export function leavesIndex(key: Key, versions: Versions, { unindexedDeletes }: Layout): boolean {
  if (unindexedDeletes === "none" || !mayLeaveIndex(key, versions)) return false;
  return unindexedDeletes === "all" || stampOf(versions) === undefined;
}

const withTimes = { keepTimes: true };
const withoutTimes = { keepTimes: false };

/**
 * Two kinds of record always need the times of their version vector. Under last-write-wins, a tombstone's
 * time decides whether it supersedes a value that the delete did not see. On a one-node cluster, GC uses
 * the time of a consistent key's last write to decide when its receipts can go.
 */
export function encodeOptionsFor(
  { siblings, receipts }: Versions,
  { keepTimes }: Layout,
): { readonly keepTimes: boolean } {
  const needsTimes = keepTimes || receipts !== undefined || hasOnlyTtlRecords(siblings);
  return needsTimes ? withTimes : withoutTimes;
}
