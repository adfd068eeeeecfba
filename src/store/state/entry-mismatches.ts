/**
 * Finds the keys whose two entries need a write: because they disagree, because the record is still in its
 * token entry, or because it has no header. Each function examines one batch of entries. The result may be out of date, so the writer
 * decides again from the current record (`RecordStore.repairEntries`).
 *
 * Entries disagree only after a quarantine, a salvage or the return of a file, which change single entries.
 */

import type { Engine, Pair, Snapshot } from "../../../native-free-engine/index.ts";
import { omitBlobValues } from "../../../native-free-engine/online-repair.ts";
import { hasOwnToken, type Key } from "../../model/base/key.ts";
import { digestOf, isSameHash } from "../../model/versions/digest.ts";
import type { ActorIndex } from "../encoding/actor-table.ts";
import {
  decodeIndexKey,
  decodeRecordKey,
  encodeIndexKey,
  encodeRecordKey,
  kindData,
  kindIndex,
  rangeOfKind,
  selfTarget,
} from "../encoding/keyspace.ts";
import { belongsInKeyEntry } from "../encoding/placement.ts";
import {
  decodeMetadata,
  decodeRecord,
  holdsHeader,
  holdsHeaderlessRecord,
  holdsRecord,
  valueBytesOf,
} from "../encoding/record.ts";
import { batchBytesMax } from "../engine/scan-batches.ts";

export interface FoundKeys {
  readonly keys: readonly Key[];
  /** The engine key of the last entry that was examined. Undefined if no entry was left. */
  readonly last: Uint8Array | undefined;
}

const entriesPerBatch = 256;
/**
 * The conversion moves only smaller records. By default, the engine keeps a larger one in a blob file, whose
 * space it frees much later.
 */
const movedRecordBytesMax = 1024;

/** Returns the keys that have a token entry, but no key entry. */
export async function findUnlistedKeys(engine: Engine, after: Uint8Array): Promise<FoundKeys> {
  const pairs = await readBatch(engine, kindData, after, "none");
  const keys: Key[] = [];
  for (const [engineKey] of pairs) {
    const key = decodeRecordKey(engineKey);
    if (key !== undefined && hasOwnToken(key) && !(await engine.has(encodeIndexKey(key))))
      keys.push(key);
  }
  return { keys, last: pairs.at(-1)?.[0] };
}

/** Returns the keys whose key entry disagrees with the token entry, or holds what release 0.7.0 copied from it. */
export async function findMismatchedKeys(
  engine: Engine,
  actors: ActorIndex,
  after: Uint8Array,
): Promise<FoundKeys> {
  // With one snapshot, a concurrent write does not look like a mismatch.
  const snapshot = engine.snapshot();
  try {
    const pairs = await readBatch(engine, kindIndex, after, "all", snapshot);
    const keys: Key[] = [];
    for (const [indexKey, keyEntry] of pairs) {
      const key = decodeIndexKey(indexKey);
      const tokenEntry = await engine.get(encodeRecordKey(key, selfTarget), { snapshot });
      if (!agree(keyEntry, tokenEntry, actors)) keys.push(key);
    }
    return { keys, last: pairs.at(-1)?.[0] };
  } finally {
    await snapshot.close();
  }
}

/** Returns the keys of the small records that are in their token entry, but belong in their key entry. */
export async function findUnmovedKeys(
  engine: Engine,
  actors: ActorIndex,
  after: Uint8Array,
): Promise<FoundKeys & { readonly bytes: number }> {
  const pairs = await readBatch(engine, kindData, after, "inline");
  const keys: Key[] = [];
  let bytes = 0;
  for (const [engineKey, entry] of pairs) {
    if (entry.length === 0 || entry.length >= movedRecordBytesMax || holdsHeader(entry)) continue;
    const [key, record] = [decodeRecordKey(engineKey), decodeRecord(entry, actors)];
    if (key === undefined || record.kind === "invalid") continue;
    if (!belongsInKeyEntry(record.versions) || !hasOwnToken(key)) continue;
    keys.push(key);
    bytes += engineKey.length + entry.length;
  }
  return { keys, last: pairs.at(-1)?.[0], bytes };
}

/** Returns the keys of the records that have no header. */
export async function findHeaderlessKeys(
  engine: Engine,
  after: Uint8Array,
): Promise<FoundKeys & { readonly bytes: number }> {
  const pairs = await readBatch(engine, kindIndex, after, "inline");
  const found = pairs.filter(([, entry]) => holdsHeaderlessRecord(entry));
  const bytes = found.reduce((sum, [indexKey, entry]) => sum + indexKey.length + entry.length, 0);
  return {
    keys: found.map(([indexKey]) => decodeIndexKey(indexKey)),
    last: pairs.at(-1)?.[0],
    bytes,
  };
}

function agree(
  keyEntry: Uint8Array,
  tokenEntry: Uint8Array | undefined,
  actors: ActorIndex,
): boolean {
  if (holdsHeaderlessRecord(keyEntry)) return tokenEntry === undefined;
  if (holdsRecord(keyEntry)) return isHeaderOf(tokenEntry, keyEntry, actors);
  return keyEntry.length === 0 && !holdsHeader(tokenEntry);
}

/** Also true for a malformed record, which has no header. The startup scan reports it. */
function isHeaderOf(entry: Uint8Array | undefined, bytes: Uint8Array, actors: ActorIndex): boolean {
  const record = decodeRecord(bytes, actors);
  if (record.kind === "invalid") return true;
  if (entry === undefined || !holdsHeader(entry)) return false;
  const header = decodeMetadata(entry, actors);
  return (
    header.kind === "versions" &&
    isSameHash(digestOf(header.versions), digestOf(record.versions)) &&
    valueBytesOf(header.versions) === valueBytesOf(record.versions)
  );
}

/** An empty `after` selects the first entries of the kind. */
function readBatch(
  engine: Engine,
  kind: number,
  after: Uint8Array,
  values: "none" | "inline" | "all",
  snapshot?: Snapshot,
): Promise<Pair[]> {
  const { gte, lt } = rangeOfKind(kind);
  const start = after.length === 0 ? { gte } : { gt: after };
  const scan = engine.scan({
    ...start,
    lt,
    values: values !== "none",
    snapshot,
    lowPriority: true,
  });
  if (values === "inline") omitBlobValues(scan);
  return scan.nextMany(entriesPerBatch, batchBytesMax).finally(() => scan.close());
}
