/**
 * The `store` metadata record holds the format version. Only cluster nodes write this record, so a
 * database that an application created with `openEngine` does not have it.
 *
 * A directory whose ring is not migrated yet must stay readable by the release that wrote it. So open
 * a database that may belong to a node with `formatVersion: 1`. The functions here raise the engine
 * format once the store version shows that the ring is migrated.
 */

import {
  formatVersionMax,
  raiseFormatVersion,
} from "../../../native-free-engine/base/format-version.ts";
import { storeFormatKey, storeFormatMagic } from "../../../native-free-engine/base/node-markers.ts";
import type { Engine } from "../../../native-free-engine/index.ts";
import { ClusterError } from "../../errors.ts";
import {
  protocolVersionMax,
  protocolVersionMin,
  savedRingVersion,
} from "../../model/base/protocol-version.ts";
import { kindMeta, metaKey } from "./keyspace.ts";

/** The version of a directory without a ring, which every release can use. */
const versionMin = storeVersionOf(1);
/** Below this version, the ring needs a migration. */
const migratedVersionMin = storeVersionOf(protocolVersionMin);
const versionMax = storeVersionOf(protocolVersionMax);

/** What a database contains: `store` means a cluster node's data in a supported version. */
export type StoreFormat =
  | { readonly kind: "store"; readonly version: number }
  /** The database is empty or contains only node metadata. */
  | { readonly kind: "empty" }
  | { readonly kind: "other" }
  | { readonly kind: "other-version"; readonly version: string };

export async function detectStoreFormat(engine: Engine): Promise<StoreFormat> {
  const found = await engine.get(storeFormatKey);
  if (found !== undefined) {
    const [foundMagic, foundVersion] = new TextDecoder().decode(found).split(" ");
    if (foundMagic !== storeFormatMagic) return { kind: "other" };
    for (let version = versionMin; version <= versionMax; version++)
      if (foundVersion === String(version)) return { kind: "store", version };
    return { kind: "other-version", version: `${foundVersion}` };
  }
  // Skip metadata: the server may save the node's identity and ring before the format record.
  const scan = engine.scan({ gte: Uint8Array.of(kindMeta + 1), limit: 1, values: false });
  const pairs = await scan.nextMany(1);
  await scan.close();
  return { kind: pairs.length === 0 ? "empty" : "other" };
}

/** Whether the database belongs to a cluster node. Other programs must not modify it. */
export async function isNodeDirectory(engine: Engine): Promise<boolean> {
  const { kind } = await detectStoreFormat(engine);
  return kind === "store" || kind === "other-version";
}

/** Whether the node of this database can start without a migration, which the release that wrote it could not read. */
export async function hasMigratedStoreFormat(engine: Engine): Promise<boolean> {
  const format = await detectStoreFormat(engine);
  return format.kind === "store" && format.version >= migratedVersionMin;
}

export function engineDirectoryError(): ClusterError {
  return new ClusterError(
    "DATA_DIR_INVALID",
    "the directory contains an embedded database, not node data; use openEngine, or use another " +
      'directory and copy the data with "kvctl --db OLD export > data.ndjson" and, once that ' +
      'directory has been opened, "kvctl --db NEW import data.ndjson --bucket main"',
  );
}

/** Raises the engine format, unless the database belongs to a node whose ring is not migrated. */
export async function raiseEngineFormatIfAllowed(engine: Engine): Promise<void> {
  const format = await detectStoreFormat(engine);
  if (format.kind !== "store" || format.version >= migratedVersionMin)
    raiseFormatVersion(engine, formatVersionMax);
}

/**
 * Writes the format record if the database is empty, and otherwise raises the engine format if that
 * is allowed. Returns whether it was empty. Rejects if the database was not created by a node or has an
 * unsupported store version.
 */
export async function ensureStoreFormat(engine: Engine): Promise<boolean> {
  const format = await detectStoreFormat(engine);
  if (format.kind === "store") await raiseEngineFormatIfAllowed(engine);
  else if (format.kind === "empty") {
    // The record precedes all data in the WAL, so it needs no sync of its own.
    await engine.put(storeFormatKey, `${storeFormatMagic} ${versionMin}`, { sync: false });
  } else if (format.kind === "other") {
    throw engineDirectoryError();
  } else throw unsupportedVersionError(format.version);
  return format.kind === "empty";
}

/**
 * Returns the batch of writes that saves an encoded ring. The batch also sets the store version, so
 * that an older release reports FORMAT_TOO_NEW instead of CORRUPTION.
 */
export function ringWrites(ring: Uint8Array): Parameters<Engine["batch"]>[0] {
  const version = storeVersionOf(savedRingVersion(ring));
  return [
    { type: "put", key: metaKey("ring"), value: ring },
    { type: "put", key: storeFormatKey, value: `${storeFormatMagic} ${version}` },
  ];
}

/** Each cluster protocol has its own store version, because it may change the ring and the records. */
function storeVersionOf(protocol: number): number {
  return protocol + 1;
}

export function unsupportedVersionError(found: string): ClusterError {
  const message = `the store has version ${found}; this release reads ${versionMin}-${versionMax}`;
  if (!(Number(found) < versionMin)) return new ClusterError("FORMAT_TOO_NEW", message);
  const advice = "export the data with the release that wrote it, and import it into a new cluster";
  return new ClusterError("DATA_DIR_INVALID", `${message}; ${advice}`);
}
