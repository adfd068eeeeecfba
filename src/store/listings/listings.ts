/**
 * Reads the pages of listings. A listing in key order scans the key entries, which hold most records. One in
 * token order scans the token entries, which hold their headers. Neither scan reads blob files: a page reads a
 * large record only if it returns its values.
 */

import type { Scan, Snapshot } from "../../../native-free-engine/index.ts";
import { omitBlobValues } from "../../../native-free-engine/online-repair.ts";
import type { StoreOutcome, StoreWorkOf } from "../../core/events.ts";
import type { Partition } from "../../model/base/ids.ts";
import { hasOwnToken, type Key, keyOf, partitionOf } from "../../model/base/key.ts";
import { pageKeysMax } from "../../model/base/limits.ts";
import { matchesFilter, type ScanFilter } from "../../model/base/scan-filter.ts";
import { applyWatermark, type GcWatermark } from "../../model/versions/gc-watermark.ts";
import { withoutTtlRecords } from "../../model/versions/ttl-records.ts";
import { type Entry, isEmpty, isExpired, noVersions } from "../../model/versions/versions.ts";
import {
  decodeIndexKey,
  type EngineKeyRange,
  encodeIndexKey,
  encodeRecordKey,
  indexPrefixOf,
  kindIndex,
  rangeOfIndex,
  rangeOfKind,
  rangeOfPartition,
  selfTarget,
} from "../encoding/keyspace.ts";
import { holdsHeader, holdsOldHeader, holdsRecord, withoutValues } from "../encoding/record.ts";
import { findAnyRecord, findMetadata, findRecord, type Read } from "../engine/read-record.ts";
import type { Horizon } from "../state/expiry-horizons.ts";
import type { StoreContext } from "../store-context.ts";
import type { IndexScan } from "./expired-ranges.ts";
import { decodeKeyOrThrow } from "./pages.ts";
import { tombstoneFlagOf } from "./tombstone-share.ts";

/** An engine snapshot, and each partition's GC watermark and the expiry horizons at that time. */
export interface PastState {
  readonly snapshot: Snapshot;
  readonly watermarks: readonly GcWatermark[];
  readonly horizons: readonly Horizon[];
}

interface Listing {
  /** Default: the current data. */
  readonly past?: PastState | undefined;
  /** Yields engine keys. */
  readonly scan: Scan;
  /** Is read in place of `scan`, and may omit some of its entries. */
  readonly filteredScan?: IndexScan | undefined;
  /** Returns the key's record, or for `keysOnly` perhaps its header. `entry` is empty if it is in a blob file. */
  read(key: Key, entry: Uint8Array): Read<Uint8Array>;
  keyOf(engineKey: Uint8Array): Key;
  /** Returns undefined for a key that the page omits. */
  wantedPartitionOf(key: Key): Partition | undefined;
  readonly keysOnly: boolean;
  /** The page ends after this many keys with a value. Deleted and expired keys do not count. */
  readonly limit: number;
  readonly bytes: number;
}

interface ListedPage {
  readonly entries: Entry[];
  readonly isEnd: boolean;
  readonly scannedTo: Key | undefined;
  readonly isMostlyTombstones?: true;
}

/** Limits on the work for one page, of which the replica may send little. */
const examinedKeysMax = 16_384;
const readBytesMax = 16 << 20;
const keysPerReadMax = 64;

/** Reads one page of a key range from the key index. `filter` may omit entries from the scan of the index. */
export async function readRangePage(
  context: StoreContext,
  work: StoreWorkOf<"range">,
  past?: PastState,
  filter?: (scan: Scan, bounds: EngineKeyRange) => IndexScan,
): Promise<Extract<StoreOutcome, { kind: "entries" }>> {
  if (past === undefined) context.index.checkComplete();
  if (work.keys !== undefined) return lookUpKeys(context, work, past);
  const { query, partitions, bytes } = work;
  const { bucket, range, reverse, keysOnly, limit } = query;
  const prefix = indexPrefixOf(bucket);
  const { gte, lt } = rangeOfIndex(bucket, range);
  const isWanted = memberTestOf(partitions, context.partitions);
  for (const partition of context.unrefilledKeys?.withoutSource ?? [])
    if (isWanted(partition)) context.unrefilledKeys?.checkListing(partition, "index");
  const [{ engine }, snapshot] = [context, past?.snapshot];
  const scan = omitBlobValues(engine.scan({ gte, lt, reverse, snapshot }));
  const page = await readPage(context, {
    past,
    scan,
    filteredScan: filter?.(scan, { gte, lt }),
    read: (key, entry) => {
      if (holdsRecord(entry)) return entry;
      return keysOnly
        ? findMetadata(engine, key, entry, snapshot)
        : findRecord(engine, key, snapshot);
    },
    keyOf: (engineKey) => keyOf(bucket, engineKey.subarray(prefix.length)),
    wantedPartitionOf: (key) => {
      const partition = partitionOf(key, context.partitions);
      return isWanted(partition) ? partition : undefined;
    },
    keysOnly,
    limit,
    bytes,
  });
  return { kind: "entries", round: 0, ...page };
}

/** Returns a test for membership in `wanted`. A row read wants one partition, and so saves the table. */
function memberTestOf(wanted: readonly Partition[], count: number): (one: Partition) => boolean {
  if (wanted.length === 1) return (one) => one === wanted[0];
  const flags = new Uint8Array(count);
  for (const partition of wanted) flags[partition] = 1;
  return (one) => flags[one] === 1;
}

/**
 * Reads the keys that another replica's page lists (core/pages/unindexed-deletes.ts). Returns an entry for
 * each key of the wanted partitions. A key without a record has no versions.
 */
async function lookUpKeys(
  { engine, decode, watermarks, partitions, clock, unrefilledKeys }: StoreContext,
  { query, keys = [], partitions: wanted, bytes }: StoreWorkOf<"range">,
  past: PastState | undefined,
): Promise<Extract<StoreOutcome, { kind: "entries" }>> {
  const isWanted = new Set(wanted);
  const entries: Entry[] = [];
  let readBytes = 0;
  for (const key of keys) {
    const partition = partitionOf(key, partitions);
    if (!isWanted.has(partition)) continue;
    if (readBytes >= bytes)
      return { kind: "entries", round: 0, entries, isEnd: false, scannedTo: entries.at(-1)!.key };
    const record = await findRecord(engine, key, past?.snapshot);
    if (record === undefined && unrefilledKeys?.lacksSource(partition))
      await unrefilledKeys.checkMiss(key);
    const watermark = past?.watermarks[partition] ?? watermarks.effectiveAt(partition, clock.now());
    const versions =
      record === undefined ? noVersions : applyWatermark(decode(record, past?.horizons), watermark);
    entries.push({ key, versions: query.keysOnly ? withoutValues(versions) : versions });
    readBytes += record?.length ?? 0;
  }
  return { kind: "entries", round: 0, entries, isEnd: true };
}

/** Reads one page of the keys of a partition that match the filter, in token order. */
export async function readFilteredPage(
  context: StoreContext,
  { partition, after, limit, bytes }: StoreWorkOf<"list">,
  filter: ScanFilter,
): Promise<StoreOutcome> {
  const { gte, lt } = rangeOfPartition(partition, context.partitions);
  const start = after === undefined ? { gte } : { gt: encodeRecordKey(after, selfTarget).slice() };
  const { round } = context.watermarks.get(partition);
  const { engine, index } = context;
  index.checkTokenEntries();
  const page = await readPage(context, {
    scan: omitBlobValues(engine.scan({ ...start, lt })),
    read: (key, entry) => {
      if (entry.length > 0 && (filter.keysOnly || !holdsHeader(entry))) return entry;
      const mayHaveOldHeader = filter.keysOnly && index.state === "complete" && hasOwnToken(key);
      if (!mayHaveOldHeader) return findAnyRecord(engine, key);
      return engine
        .get(encodeIndexKey(key))
        .then((found) => (found && holdsOldHeader(found) ? found : findRecord(engine, key)));
    },
    keyOf: decodeKeyOrThrow,
    wantedPartitionOf: (key) => (matchesFilter(key, filter) ? partition : undefined),
    keysOnly: filter.keysOnly,
    limit,
    bytes,
  });
  return { kind: "entries", round, ...page };
}

/**
 * Reads one page of the keys of several partitions, in key order, for a transfer. It omits the deleted keys
 * that have no key entry.
 */
export async function readTransferPage(
  context: StoreContext,
  { after, limit, bytes }: StoreWorkOf<"list">,
  partitions: readonly Partition[],
): Promise<StoreOutcome> {
  const { engine, index, watermarks, gcStats, unrefilledKeys } = context;
  index.checkComplete();
  for (const partition of partitions) unrefilledKeys?.checkListing(partition, "records");
  const { gte, lt } = rangeOfKind(kindIndex);
  const start = after === undefined ? { gte } : { gt: encodeIndexKey(after) };
  const isWanted = memberTestOf(partitions, context.partitions);
  const rounds = partitions.map((partition) => watermarks.get(partition).round);
  const page = await readPage(context, {
    scan: omitBlobValues(engine.scan({ ...start, lt, lowPriority: true })),
    read: (key, entry) => (holdsRecord(entry) ? entry : findRecord(engine, key)),
    keyOf: decodeIndexKey,
    wantedPartitionOf: (key) => {
      const partition = partitionOf(key, context.partitions);
      return isWanted(partition) ? partition : undefined;
    },
    keysOnly: false,
    limit,
    bytes,
  });
  const counts = partitions.map((partition) => gcStats.get(partition));
  const keyCount = counts.reduce((sum, one) => sum + one.keyCount - one.tombstoneCount, 0);
  // The counts can be negative during the startup scan.
  return { kind: "entries", round: 0, rounds, keyCount: Math.max(0, keyCount), ...page };
}

async function readPage(
  { decode, decodeMetadata, watermarks, clock, unrefilledKeys }: StoreContext,
  {
    past,
    scan,
    filteredScan = scan,
    read,
    keyOf,
    wantedPartitionOf,
    keysOnly,
    limit,
    bytes,
  }: Listing,
): Promise<ListedPage> {
  const entries: Entry[] = [];
  const now = clock.now();
  const decodeEntry = keysOnly ? decodeMetadata : decode;
  let [liveKeys, examinedKeys, sentBytes, readBytes] = [0, 0, 0, 0];
  let scannedTo: Key | undefined;
  /** The keys that were read, and the keys that the page omits without reading them. */
  let [readKeys, omittedKeys] = [0, 0];
  const pageTo = (end: Key | undefined, isEnd = false): ListedPage => ({
    entries,
    isEnd,
    scannedTo: end,
    ...tombstoneFlagOf(scan, readKeys - liveKeys, liveKeys + omittedKeys),
  });
  try {
    // One key past the limit shows whether the listing has ended.
    for (
      let size = Math.min(limit + 1, keysPerReadMax);
      ;
      size = Math.min(2 * size, keysPerReadMax)
    ) {
      const pairs = await filteredScan.nextMany(size);
      let key: Key | undefined;
      for (let at = 0; at < pairs.length; at++) {
        key = keyOf(pairs[at]![0]);
        const partition = wantedPartitionOf(key);
        if (partition === undefined) {
          omittedKeys += 1;
          continue;
        }
        const isFull = liveKeys >= limit || entries.length >= pageKeysMax;
        if (isFull || sentBytes >= bytes || readBytes >= readBytesMax) return pageTo(scannedTo);
        scannedTo = key;
        readKeys += 1;
        // Records are read one at a time, because any of them may fill the page. An `await` for each
        // would add a quarter to the CPU time of small ones.
        let record = read(key, pairs[at]![1]);
        if (record instanceof Promise) record = await record;
        if (record === undefined) {
          if (unrefilledKeys?.lacksSource(partition)) await unrefilledKeys.checkMiss(key);
          continue;
        }
        const watermark = past?.watermarks[partition] ?? watermarks.effectiveAt(partition, now);
        const versions = applyWatermark(decodeEntry(record, past?.horizons), watermark);
        // Tombstones are sent too, because another replica may still have the deleted value.
        if (isEmpty(versions)) continue;
        entries.push({ key, versions: keysOnly ? withoutValues(versions) : versions });
        if (withoutTtlRecords(versions.siblings).some((one) => !isExpired(one, now))) liveKeys += 1;
        sentBytes += key.bytes.length + (keysOnly ? 0 : record.length);
        readBytes += record.length;
      }
      if (pairs.length < size) return pageTo(undefined, true);
      scannedTo = key;
      examinedKeys += pairs.length;
      if (examinedKeys >= examinedKeysMax) return pageTo(scannedTo);
    }
  } finally {
    await filteredScan.close();
  }
}
