/**
 * The `store` metadata record holds the format version. Only cluster nodes write this record, so a
 * database that an application created with `openEngine` does not have it.
 *
 * The store version also selects the engine format. Open a database that may belong to a node with
 * `formatVersion: 1`, which older releases can read. The functions here raise it when that is safe.
 */

import {
  formatVersionMax,
  raiseFormatVersion,
} from "../../native-free-engine/base/format-version.ts";
import { storeFormatKey, storeFormatMagic } from "../../native-free-engine/base/node-markers.ts";
import type { Engine, WriteOptions } from "../../native-free-engine/index.ts";
import { savedRingVersion } from "../core/base/protocol-version.ts";
import { ClusterError } from "../errors.ts";
import { kindMeta, metaKey } from "./keyspace.ts";

/** The store version written under cluster protocol 1. Release 0.1.0 can read this version. */
const versionMin = 2;
/** Each cluster protocol has its own store version, because it changes the ring's encoding. */
const versionMax = 7;
/** The first store version that only releases with each feature can open. */
const storeVersionOfFeature = { engineFormat2: 4, keyIndex: 4, engineFormat3: 5, indexHeaders: 5 };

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

/** Whether starting the node of this database leaves it readable by the release that wrote it. */
export async function hasNewestStoreFormat(engine: Engine): Promise<boolean> {
  const format = await detectStoreFormat(engine);
  return format.kind === "store" && format.version === versionMax;
}

export async function storeSupports(
  engine: Engine,
  feature: keyof typeof storeVersionOfFeature,
): Promise<boolean> {
  const format = await detectStoreFormat(engine);
  return format.kind === "store" && format.version >= storeVersionOfFeature[feature];
}

export function engineDirectoryError(): ClusterError {
  return new ClusterError(
    "DATA_DIR_INVALID",
    "the directory contains an embedded database, not node data; use openEngine, or use another " +
      'directory and copy the data with "kvctl --db OLD export > data.ndjson" and, once that ' +
      'directory has been opened, "kvctl --db NEW import data.ndjson --bucket main"',
  );
}

/** Raises the engine format, unless the database belongs to a node that may still roll back. */
export async function raiseEngineFormatIfAllowed(engine: Engine): Promise<void> {
  const format = await detectStoreFormat(engine);
  if (format.kind === "store") matchEngineFormat(engine, format.version);
  else raiseFormatVersion(engine, formatVersionMax);
}

function matchEngineFormat(engine: Engine, storeVersion: number): void {
  if (storeVersion >= storeVersionOfFeature.engineFormat3) raiseFormatVersion(engine, 3);
  else if (storeVersion >= storeVersionOfFeature.engineFormat2) raiseFormatVersion(engine, 2);
}

/**
 * Writes the format record if the database is empty, and otherwise raises the engine format to match
 * it. Rejects if the database was not created by a cluster node or has an unsupported store version.
 */
export async function ensureStoreFormat(engine: Engine): Promise<void> {
  const format = await detectStoreFormat(engine);
  if (format.kind === "store") matchEngineFormat(engine, format.version);
  else if (format.kind === "empty") {
    await engine.put(storeFormatKey, `${storeFormatMagic} ${versionMin}`, { sync: true });
  } else if (format.kind === "other") {
    throw engineDirectoryError();
  } else throw unsupportedVersionError(format.version);
}

/**
 * Returns the batch of writes that saves an encoded ring. The batch also sets the store version, so
 * that an older release reports FORMAT_TOO_NEW instead of CORRUPTION.
 */
export function ringWrites(ring: Uint8Array): Parameters<Engine["batch"]>[0] {
  return [
    { type: "put", key: metaKey("ring"), value: ring },
    { type: "put", key: storeFormatKey, value: `${storeFormatMagic} ${storeVersionOf(ring)}` },
  ];
}

/** Saves the ring of a running node, and then raises the engine format if the ring allows it. */
export async function saveRing(
  engine: Engine,
  ring: Uint8Array,
  options: WriteOptions,
): Promise<void> {
  await engine.batch(ringWrites(ring), options);
  matchEngineFormat(engine, storeVersionOf(ring));
}

function storeVersionOf(ring: Uint8Array): number {
  const storeVersionByProtocol = [versionMin, 3, 4, 5, 6, 7];
  return storeVersionByProtocol[savedRingVersion(ring) - 1] ?? versionMax;
}

export function unsupportedVersionError(found: string): ClusterError {
  const message = `the store has version ${found}; this release reads ${versionMin}-${versionMax}`;
  if (!(Number(found) < versionMin)) return new ClusterError("FORMAT_TOO_NEW", message);
  const advice = "export the data with the release that wrote it, and import it into a new cluster";
  return new ClusterError("DATA_DIR_INVALID", `${message}; ${advice}`);
}
