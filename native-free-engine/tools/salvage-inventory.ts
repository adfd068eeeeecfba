/**
 * First phase of salvage: lists the files and checks the manifest. A manifest is usable if it is
 * intact and all its tables exist. Otherwise, salvage rebuilds the state from table metadata, and
 * uses the manifest only for the database identity and to find out which tables are missing.
 */

import {
  currentFileName,
  fileNumbers,
  manifestName,
  parseFileName,
  pathIn,
  tablePath,
} from "../base/file-names.ts";
import { type Disk, readWholeFile } from "../env/disk.ts";
import { EngineError, undefinedIfCorrupt } from "../errors.ts";
import { decodeState, parsePayload } from "../manifest/json.ts";
import { checkManifestNotTruncated, readCurrent, readManifest } from "../manifest/manifest.ts";
import type { ManifestState } from "../manifest/version.ts";
import { lostDirectory } from "../recovery/lost-directory.ts";
import { listOwnFiles } from "../recovery/own-files.ts";
import type { DatabaseIdentity } from "../recovery/recovery.ts";
import { describeTable } from "../sstable/metadata.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import { fileHeaderBytes, readRecord, recordTypeEdit } from "../wal/record.ts";

export interface SalvageInventory {
  /** The database state from the manifest, or undefined if there is no usable manifest. */
  readonly state: ManifestState | undefined;
  readonly identity: DatabaseIdentity;
  /** Tables that are listed in the latest manifest but missing from the directory. */
  readonly missingTables: readonly TableInfo[];
  /** The tables that the latest manifest lists, or undefined if that manifest is not intact. */
  readonly listedTables: readonly TableInfo[] | undefined;
  /** The quarantined files whose lost keys the manifest lists. */
  readonly quarantinedFiles: readonly string[];
  /** File numbers, in ascending order. */
  readonly tableNumbers: readonly number[];
  readonly blobNumbers: readonly number[];
  readonly logNumbers: readonly number[];
  /** Names of corrupt CURRENT and manifest files. */
  readonly damagedFiles: readonly string[];
  /** Greater than every file number used so far. */
  readonly nextFile: number;
  /** The file numbers in the directory, including those of unrelated files. */
  readonly takenNumbers: ReadonlySet<number>;
}

export function takeInventory(
  disk: Disk,
  directory: string,
  newIdentity: () => DatabaseIdentity,
): SalvageInventory {
  const names = listOwnFiles(disk, directory);
  const tableNumbers = fileNumbers(names, "table");
  const blobNumbers = fileNumbers(names, "blob");
  const logNumbers = fileNumbers(names, "log");
  const manifests = fileNumbers(names, "manifest").reverse();
  const current = readCurrent(disk, directory);
  if (current.kind !== "ok" && names.length === 0) {
    throw new EngineError("DATABASE_MISSING", `${directory} holds no database`);
  }
  const damagedFiles = current.kind === "damaged" ? [currentFileName] : [];
  const named = current.kind === "ok" ? [current.number] : [];
  // Ignore manifests that are older than the current one, because they list deleted tables.
  const later = manifests.filter((number) => number > (named[0] ?? 0));
  const candidates = [...named, ...later];
  const found = readFirstValidManifest(disk, directory, candidates, damagedFiles);
  // Ignore a truncated manifest: it may list tables that compaction has since deleted.
  const complete = undefinedIfCorrupt(() => {
    if (found !== undefined) checkManifestNotTruncated(disk, directory, names, found);
    return found;
  });
  const existingTables = new Set(tableNumbers);
  const listedTables = complete?.version.levels.flat();
  const missingTables = (listedTables ?? []).filter(({ number }) => !existingTables.has(number));
  const identity =
    found ??
    identityFromManifests(disk, directory, [...named, ...manifests]) ??
    identityFromTables(disk, directory, tableNumbers, newIdentity);
  const lost = pathIn(directory, lostDirectory);
  const allNames = disk.existsSync(lost) ? [...names, ...disk.listSync(lost)] : names;
  const usedNumbers = allNames.map((name) => parseFileName(name).number);
  return {
    state: missingTables.length === 0 ? complete : undefined,
    missingTables,
    identity: { databaseId: identity.databaseId, hashSeed: identity.hashSeed },
    listedTables,
    quarantinedFiles: [...new Set(found?.version.lostKeys?.map(({ file }) => file))],
    tableNumbers,
    blobNumbers,
    logNumbers,
    damagedFiles,
    nextFile: 1 + Math.max(found?.nextFile ?? 0, ...usedNumbers),
    takenNumbers: new Set(disk.listSync(directory).map((name) => parseFileName(name).number)),
  };
}

/** Reads the hash seed from a directory's manifests or tables. Undefined if none is readable. */
export function findHashSeed(disk: Disk, directory: string): number | undefined {
  const names = listOwnFiles(disk, directory);
  return (
    identityFromManifests(disk, directory, fileNumbers(names, "manifest").reverse())?.hashSeed ??
    mostCommonHashSeed(disk, directory, fileNumbers(names, "table"))
  );
}

function readFirstValidManifest(
  disk: Disk,
  directory: string,
  numbers: readonly number[],
  damaged: string[],
): ManifestState | undefined {
  for (const number of numbers) {
    const found = readManifest(disk, directory, number);
    if (found.kind === "ok") return found.state;
    if (found.kind === "tooNew") {
      throw new EngineError("FORMAT_TOO_NEW", `${manifestName(number)} ${found.what}`);
    }
    if (found.kind === "damaged") damaged.push(manifestName(number));
  }
  return undefined;
}

/** Reads the database ID and hash seed from a manifest's first record. Ignores later records. */
function identityFromManifests(
  disk: Disk,
  directory: string,
  numbers: readonly number[],
): DatabaseIdentity | undefined {
  for (const number of numbers) {
    const path = pathIn(directory, manifestName(number));
    if (!disk.existsSync(path)) continue;
    const bytes = readWholeFile(disk, path);
    const record = readRecord(bytes, fileHeaderBytes, bytes.length, number);
    if (record.kind !== "record" || record.type !== recordTypeEdit) continue;
    const text = Buffer.from(bytes.buffer, record.payloadAt, record.payloadBytes).toString();
    const payload = parsePayload(text);
    if (payload.kind !== "fields") continue;
    const state = decodeState(payload.fields);
    if (typeof state !== "string") return state;
  }
  return undefined;
}

/**
 * Generates a new database ID, but keeps the hash seed that is most common among the tables. Tables
 * with any other seed must be rewritten.
 */
function identityFromTables(
  disk: Disk,
  directory: string,
  tables: readonly number[],
  newIdentity: () => DatabaseIdentity,
): DatabaseIdentity {
  const { databaseId, hashSeed } = newIdentity();
  return { databaseId, hashSeed: mostCommonHashSeed(disk, directory, tables) ?? hashSeed };
}

function mostCommonHashSeed(disk: Disk, directory: string, tables: readonly number[]) {
  const seedCounts = new Map<number, number>();
  for (const number of tables) {
    const path = tablePath(directory, number);
    const seed = undefinedIfCorrupt(() => describeTable(disk, path, number).hashSeed);
    if (seed !== undefined) seedCounts.set(seed, (seedCounts.get(seed) ?? 0) + 1);
  }
  const [mostCommon] = [...seedCounts].sort((a, b) => b[1] - a[1]);
  return mostCommon?.[0];
}
