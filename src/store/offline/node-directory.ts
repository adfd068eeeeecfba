/**
 * Reads user data from a stopped node's directory. It omits node-local state
 * (metadata, hints, actor indexes and operation IDs), so replicas in sync give identical output.
 */

import type { Engine } from "../../../native-free-engine/index.ts";
import { viewOf, withOneValue } from "../../core/requests/visible.ts";
import { ClusterError } from "../../errors.ts";
import type { NodeId } from "../../model/base/ids.ts";
import {
  hasOwnToken,
  isOldRowKey,
  type Key,
  keyOf,
  partitionOf,
  toMapKey,
  withWholeKeyToken,
} from "../../model/base/key.ts";
import { isRowBucket } from "../../model/base/rows.ts";
import { bucketRecordsOf, findBucket } from "../../model/ring/buckets.ts";
import { keyOrderedRecords, supports } from "../../model/ring/features.ts";
import type { BucketRecord } from "../../model/ring/ring-state.ts";
import type { NumberVerdict } from "../../model/updates/counter.ts";
import {
  dropStaleSiblings,
  emptyWatermark,
  type GcWatermark,
  withoutMetadata,
} from "../../model/versions/gc-watermark.ts";
import { oldestFirst } from "../../model/versions/last-write-wins.ts";
import { withoutLock } from "../../model/versions/locks.ts";
import { merge, noVersions, type Versions } from "../../model/versions/versions.ts";
import { decodeRing } from "../../protocol/codec/ring.ts";
import { ActorTable } from "../encoding/actor-table.ts";
import {
  decodeIndexKey,
  decodeRecordKey,
  encodeIndexKey,
  kindData,
  kindHint,
  kindIndex,
  metaKey,
  rangeOfKind,
} from "../encoding/keyspace.ts";
import { decodeRecord, holdsHeader, holdsRecord } from "../encoding/record.ts";
import { detectStoreFormat, unsupportedVersionError } from "../encoding/store-format.ts";
import { findAnyRecord, findRecord } from "../engine/read-record.ts";
import { scanBatches } from "../engine/scan-batches.ts";
import { ExpiryHorizons } from "../state/expiry-horizons.ts";
import { GcWatermarks } from "../state/gc-watermarks.ts";
import { hasCompleteIndex, isBucketUnused } from "../state/key-index.ts";

/** A user key and its values. `values` is empty if the key was deleted or has expired. */
export interface UserEntry {
  readonly bucket: string;
  readonly key: Uint8Array;
  /** The sibling values, sorted by writer ID and counter, or oldest first in an `lww` bucket. */
  readonly values: readonly Uint8Array[];
  /** As in the result of a get. */
  readonly number: NumberVerdict | undefined;
  /** Expiry time of each value in Unix milliseconds; undefined for never. */
  readonly expiries: readonly (number | undefined)[];
  /**
   * Three lists of `actor:counter`, separated by `;`: the version vector, other known writes that
   * the vector does not cover, and the write that created each sibling.
   */
  readonly versions: string;
}

/** One node's record of a key, which is `noVersions` if it has none, and its watermark for that key. */
interface Replica {
  readonly versions: Versions;
  readonly watermark: GcWatermark;
}

const scanBatchSize = 500;

export class NodeDirectory {
  /** Bucket settings from the last ring that the node saved. */
  readonly buckets: readonly BucketRecord[];
  readonly clusterId: string;
  readonly memberIds: readonly NodeId[];
  readonly #engine: Engine;
  readonly #actors: ActorTable;
  /** By partition. Replicas differ in how much metadata below the watermark they still store. */
  readonly #watermarks: readonly GcWatermark[];
  readonly #horizons: ExpiryHorizons;
  readonly #now: number;
  readonly #usesKeyEntries: boolean;

  /** Opens a reader that omits expired values. Rejects if the store version is unsupported. */
  static async open(engine: Engine, now: number): Promise<NodeDirectory> {
    const format = await detectStoreFormat(engine);
    if (format.kind === "other-version") throw unsupportedVersionError(format.version);
    const saved = await engine.get(metaKey("ring"));
    const ring =
      saved === undefined
        ? { clusterId: "", buckets: [], owners: [], members: [] }
        : decodeRing(saved);
    if (ring === undefined) throw corruptionError("a malformed ring record");
    const actors = await ActorTable.load(engine);
    const watermarks = await GcWatermarks.load(engine, actors, ring.owners.length);
    return new NodeDirectory(
      engine,
      actors,
      ring.owners.map((_, partition) => watermarks.get(partition)),
      await ExpiryHorizons.load(engine, { now: () => now, elapsed: () => 0 }, async () => {}),
      now,
      bucketRecordsOf(ring),
      ring.clusterId,
      ring.members.filter(({ state }) => state !== "left").map(({ id }) => id),
      "protocol" in ring && supports(ring, keyOrderedRecords),
    );
  }

  private constructor(
    engine: Engine,
    actors: ActorTable,
    watermarks: readonly GcWatermark[],
    horizons: ExpiryHorizons,
    now: number,
    buckets: readonly BucketRecord[],
    clusterId: string,
    memberIds: readonly NodeId[],
    usesKeyEntries: boolean,
  ) {
    this.clusterId = clusterId;
    this.memberIds = memberIds;
    this.buckets = buckets;
    this.#engine = engine;
    this.#actors = actors;
    this.#watermarks = watermarks;
    this.#horizons = horizons;
    this.#now = now;
    this.#usesKeyEntries = usesKeyEntries;
  }

  async get(bucket: string, bytes: Uint8Array): Promise<UserEntry | undefined> {
    const keys = [keyOf(bucket, bytes)];
    // A directory of release 0.6.0 has other tokens under such a name.
    if (isRowBucket(bucket)) keys.push(withWholeKeyToken({ bucket, bytes }));
    for (const key of keys) {
      const record = await findAnyRecord(this.#engine, key);
      if (record !== undefined) return this.#entryOf(key, this.#decode(record));
    }
    return undefined;
  }

  /** True if the bucket certainly has no value. */
  isUnused(bucket: string): Promise<boolean> {
    return isBucketUnused(this.#engine, bucket);
  }

  /** Yields every key that has a value. From cluster protocol 8, they are in key order, and before in token order. */
  async *entries(): AsyncGenerator<UserEntry, void, undefined> {
    const records = this.#usesKeyEntries ? this.#recordsInKeyOrder() : this.#records(kindData);
    for await (const [key, record] of records) {
      const entry = this.#entryOf(key, this.#decode(record));
      if (entry.values.length > 0) yield entry;
    }
  }

  /**
   * Yields the keys of a bucket that blocks the migration (reserved-buckets.ts). It merges the records and
   * hints of this directory and of `others`, so that a tombstone or a newer value in any of them wins.
   */
  async *reservedEntries(
    bucket: string,
    others: readonly NodeDirectory[],
  ): AsyncGenerator<UserEntry, void, undefined> {
    const directories = [this, ...others];
    // A migrated directory may also hold rows under that name.
    const isReserved = (key: Key): boolean => key.bucket === bucket && isOldRowKey(key);
    const hints = new Map<string, { readonly key: Key; readonly all: Versions[] }>();
    for (const directory of directories) {
      for await (const [key, record] of directory.#records(kindHint)) {
        if (!isReserved(key)) continue;
        hints.getOrInsert(toMapKey(key), { key, all: [] }).all.push(directory.#decode(record));
      }
    }
    const replicasOf = (key: Key): Promise<Replica[]> =>
      Promise.all(directories.map((directory) => directory.#replicaOf(key)));
    const entriesOf = (key: Key, replicas: readonly Replica[]): UserEntry[] => {
      const entry = this.#entryOf(
        key,
        mergeReplicas(replicas, hints.get(toMapKey(key))?.all ?? []),
      );
      hints.delete(toMapKey(key));
      return entry.values.length > 0 ? [entry] : [];
    };
    for (const [index, directory] of directories.entries()) {
      for await (const [key] of directory.#records(kindData)) {
        if (!isReserved(key)) continue;
        const replicas = await replicasOf(key);
        // The first directory that has a record of the key yields it.
        if (replicas.findIndex(({ versions }) => versions !== noVersions) === index)
          yield* entriesOf(key, replicas);
      }
    }
    for (const { key } of hints.values()) yield* entriesOf(key, await replicasOf(key));
  }

  readMetadata(name: string): Promise<Uint8Array | undefined> {
    return this.#engine.get(metaKey(name));
  }

  async #replicaOf(key: Key): Promise<Replica> {
    const record = await findAnyRecord(this.#engine, key);
    return {
      versions: record === undefined ? noVersions : this.#decode(record),
      watermark: this.#watermarks[partitionOf(key, this.#watermarks.length)] ?? emptyWatermark,
    };
  }

  async *#records(kind: number): AsyncGenerator<readonly [Key, Uint8Array], void, undefined> {
    for await (const pairs of scanBatches(this.#engine.scan(rangeOfKind(kind)), scanBatchSize)) {
      for (const [engineKey, record] of pairs) {
        const key = decodeRecordKey(engineKey);
        if (key === undefined) throw corruptionError("a malformed key");
        yield [key, record];
      }
    }
  }

  /** If the key index is not complete, the records that it lacks come last. */
  async *#recordsInKeyOrder(): AsyncGenerator<readonly [Key, Uint8Array], void, undefined> {
    const engine = this.#engine;
    for await (const pairs of scanBatches(engine.scan(rangeOfKind(kindIndex)), scanBatchSize)) {
      for (const [indexKey, entry] of pairs) {
        const key = decodeIndexKey(indexKey);
        const record = holdsRecord(entry) ? entry : await findRecord(engine, key);
        if (record !== undefined) yield [key, record];
      }
    }
    if (await hasCompleteIndex(engine)) return;
    for await (const [key, entry] of this.#records(kindData))
      if (!holdsHeader(entry) && hasOwnToken(key) && !(await engine.has(encodeIndexKey(key))))
        yield [key, entry];
  }

  #decode(record: Uint8Array): Versions {
    const decoded = decodeRecord(record, this.#actors);
    if (decoded.kind === "invalid") throw corruptionError(decoded.why);
    return decoded.versions;
  }

  #entryOf(key: Key, stored: Versions): UserEntry {
    const { bucket, bytes } = key;
    const resolver = findBucket(this, bucket)?.resolver ?? "siblings";
    let versions = withoutLock(this.#horizons.apply(stored));
    const watermark = this.#watermarks[partitionOf(key, this.#watermarks.length)];
    if (watermark !== undefined) versions = withoutMetadata(versions, watermark);
    if (findBucket(this, bucket)?.consistent) versions = withOneValue(versions);
    if (resolver === "lww") versions = { ...versions, siblings: oldestFirst(versions.siblings) };
    const { values: visible, number } = viewOf(versions.siblings, { now: this.#now, resolver });
    const expiries = visible.map(({ expiresAt }) => (expiresAt === 0 ? undefined : expiresAt));
    const values = visible.map(({ value }) => value);
    return { bucket, key: bytes, values, number, expiries, versions: formatVersions(versions) };
  }
}

/**
 * Tombstone GC may have removed the tombstone that supersedes a hint, or the record of a former owner. So
 * the replicas of the latest GC round decide which writes below their watermark still exist.
 */
function mergeReplicas(replicas: readonly Replica[], hints: readonly Versions[]): Versions {
  const { watermark } = replicas.reduce((a, b) => (b.watermark.round > a.watermark.round ? b : a));
  const mergeAll = (all: readonly Versions[]): Versions =>
    all.reduce((a, b) => merge(a, b), noVersions);
  const isLatest = (replica: Replica): boolean => replica.watermark.round === watermark.round;
  const latest = mergeAll(replicas.filter(isLatest).map(({ versions }) => versions));
  const older = [
    ...replicas.filter((one) => !isLatest(one)).map(({ versions }) => versions),
    ...hints,
  ];
  return mergeAll([latest, ...older.map((one) => dropStaleSiblings(one, latest, watermark))]);
}

function formatVersions({ vector, dots, siblings }: Versions): string {
  const parts = [vector, dots, siblings.map(({ dot }) => dot)];
  return parts
    .map((events) => events.map(({ actor, counter }) => `${actor}:${counter}`).join())
    .join(";");
}

function corruptionError(description: string): ClusterError {
  return new ClusterError("CORRUPTION", `the data directory contains ${description}`);
}
