/**
 * Recovery on open: read CURRENT and the manifest, check the tables, replay and rewrite the WAL
 * (rewrite-logs.ts), write a new manifest, switch CURRENT, then delete obsolete files. A crash at
 * any step leaves the database recoverable.
 */

import { assert } from "../base/assert.ts";
import {
  currentFileName,
  fileNumbers,
  firstFreeNumber,
  logName,
  manifestName,
  parseFileName,
} from "../base/file-names.ts";
import type { RepairHooks } from "../base/repair-hooks.ts";
import { type Disk, tryRemove } from "../env/disk.ts";
import { isDiskFullError } from "../env/disk-space.ts";
import { forEachWithRetries, retryWhileBusy } from "../env/retries.ts";
import { corruptionError, EngineError, hasCode, isBusyError } from "../errors.ts";
import { isUnrelatedFile } from "../manifest/file-evidence.ts";
import {
  checkManifestNotTruncated,
  ManifestWriter,
  readCurrent,
  readManifest,
  switchCurrent,
} from "../manifest/manifest.ts";
import {
  emptyVersion,
  type LiveFile,
  liveFiles,
  type ManifestState,
  type UnfinishedFiles,
  type Version,
} from "../manifest/version.ts";
import { Memtable, type Segment } from "../memtable/memtable.ts";
import { type EngineSettings, listedBlobFilesMaxOf } from "../options.ts";
import type { MetadataByTable } from "../sstable/metadata.ts";
import { fileHeaderBytes } from "../wal/record.ts";
import { type ReplayResult, replayLogs, type SealedLog } from "../wal/replay.ts";
import { WalWriter } from "../wal/writer.ts";
import { rejectForeignDatabase } from "./foreign-database.ts";
import { keepReturnedFiles, preserveFiles } from "./lost-directory.ts";
import {
  classifyFiles,
  type DirectoryFiles,
  listOwnFiles,
  unfinishedFilesOf,
} from "./own-files.ts";
import { discardSegment, type LogRewriteDeps, newSegment, rewriteLogs } from "./rewrite-logs.ts";
import type { ClosedState } from "./summary-file.ts";

const salvageAdvice = 'run "kvctl salvage" to rebuild the database';

/** Values fixed when a database is created. */
export interface DatabaseIdentity {
  readonly databaseId: string;
  readonly hashSeed: number;
}

export interface RecoveryDeps extends LogRewriteDeps {
  /** If set, a missing or truncated table or blob file does not fail recovery. */
  readonly repair?: RepairHooks | undefined;
  readonly newIdentity: () => DatabaseIdentity;
}

export interface RecoveryResult {
  readonly identity: DatabaseIdentity;
  readonly version: Version;
  readonly metadataByTable: MetadataByTable;
  /** Undefined in read-only mode and in a deferred recovery. */
  readonly manifest: ManifestWriter | undefined;
  /** The memtable and WAL file that receive new writes. */
  readonly activeSegment: Segment;
  /** Replayed WAL files, newest first. Empty if recovery has rewritten them. */
  readonly sealedSegments: readonly Segment[];
  /** Synced WAL files and their lengths. A file with less data than recorded is corrupt. */
  readonly sealedLogs: readonly SealedLog[];
  readonly nextFile: number;
  /** The file numbers that unrelated files have. They are never allocated. */
  readonly unrelatedNumbers: ReadonlySet<number>;
  readonly unfinishedFiles: UnfinishedFiles;
  readonly sequence: number;
  /** What the directory held before recovery changed it. */
  readonly closedState: ClosedState;
  /** WAL records and entries replayed, and bytes discarded as an incomplete write. */
  readonly report: { records: number; entries: number; droppedBytes: number };
}

export interface DirectoryState extends DirectoryFiles {
  readonly state: ManifestState | undefined;
}

/** Lists the directory and reads the manifest. `state` is undefined for a new database. */
export function readDirectoryState(
  disk: Disk,
  directory: string,
  settings: EngineSettings,
): DirectoryState {
  const names = listDirectory(disk, directory);
  const current = readCurrent(disk, directory);
  switch (current.kind) {
    case "damaged":
      rejectForeignDatabase(disk, directory);
      throw corruptionError(
        { file: currentFileName, offset: 0 },
        `${current.what}; ${salvageAdvice}`,
      );
    case "missing": {
      rejectForeignDatabase(disk, directory);
      const files = classifyFiles(disk, directory, names);
      rejectOrphanedData(files.fileNames);
      if (settings.createIfMissing) return { ...files, state: undefined };
      throw new EngineError("DATABASE_MISSING", `${directory} does not exist or holds no database`);
    }
  }
  if (settings.errorIfExists) {
    throw new EngineError("DATABASE_EXISTS", `${directory} exists already (errorIfExists is true)`);
  }
  const found = readManifest(disk, directory, current.number);
  const file = manifestName(current.number);
  switch (found.kind) {
    case "ok":
      return {
        ...classifyFiles(disk, directory, names, current.number, found.state),
        state: found.state,
      };
    case "missing":
      throw corruptionError({ file }, "the manifest named by CURRENT is missing");
    case "damaged":
      throw corruptionError(found.place, found.what);
    case "tooNew":
      throw new EngineError("FORMAT_TOO_NEW", `${file} ${found.what}; upgrade Everwrite`);
  }
}

/** Recovers the database for writing. The caller must hold the directory lock. */
export async function recover(deps: RecoveryDeps): Promise<RecoveryResult> {
  const { disk, clock, directory, settings } = deps;
  const found = await retryWhileBusy(clock, () => readDirectoryState(disk, directory, settings));
  const { fileNames, unrelatedNumbers, state } = found;
  const start = state ?? initialState(deps.newIdentity());
  let nextFile = Math.max(start.nextFile, highestFileNumber(fileNames) + 1);
  const allocateFileNumber = (): number => {
    nextFile = firstFreeNumber(nextFile, unrelatedNumbers);
    return nextFile++;
  };
  const unfinishedFiles = unfinishedFilesOf(start, found);
  if (deps.repair === undefined) await checkTables(deps, start.version);
  await retryWhileBusy(clock, () =>
    preserveUnlistedFiles(disk, directory, fileNames, start.version),
  );
  const replay = await retryWhileBusy(clock, () =>
    replayUnflushedLogs(disk, directory, fileNames, start),
  );
  const rewritten = await rewriteLogs(deps, start, replay, allocateFileNumber);
  const { version, metadataByTable } = rewritten;
  const activeSegment =
    rewritten.activeSegment ?? newSegment(deps, allocateFileNumber(), start, replay.nextSequence);
  // Record the length of the new WAL, so that a later open reports missing records as corruption.
  const { logNumber, end } = activeSegment.memtable;
  const sealedLogs = rewritten.activeSegment === undefined ? [] : [{ number: logNumber, end }];
  const number = allocateFileNumber();
  const next = {
    ...start,
    version,
    nextFile,
    lastSequence: activeSegment.memtable.firstSequence,
    logNumber,
    sealedLogs,
    unfinishedFiles,
  };
  // A node raises its format only after the open, so keep format 3 where it is in use.
  const listMax = listedBlobFilesMaxOf(
    start.hasBlobFileRanges ? { ...settings, formatVersion: 3 } : settings,
  );
  const createManifest = () => ManifestWriter.create(disk, directory, number, next, listMax);
  const manifest = await retryWhileBusy(clock, createManifest).catch((error: unknown) => {
    discardSegment(deps, activeSegment);
    throw error;
  });
  try {
    await switchCurrent(disk, directory, number, clock);
  } catch (error) {
    manifest.close();
    activeSegment.log.close();
    // After any other error, CURRENT may already name the new manifest.
    if (isBusyError(error)) {
      discardSegment(deps, activeSegment);
      tryRemove(disk, `${directory}/${manifestName(number)}`);
    }
    throw error;
  }
  removeObsoleteFiles(disk, directory, [...fileNames, ...rewritten.abandonedFiles], {
    version,
    logNumber,
    manifestNumber: number,
  });
  return {
    identity: { databaseId: start.databaseId, hashSeed: start.hashSeed },
    version,
    metadataByTable,
    manifest,
    activeSegment,
    sealedSegments: [],
    sealedLogs,
    nextFile,
    unrelatedNumbers,
    unfinishedFiles,
    sequence: activeSegment.memtable.firstSequence + activeSegment.memtable.end,
    closedState: { ...start, nextSequence: replay.nextSequence },
    report: summarizeReplay(replay),
  };
}

/**
 * Like `recover`, but on a full disk only replays the WALs of an existing database. The result then
 * has no manifest, and deferred-recovery.ts does the remaining steps.
 */
export async function recoverOrDefer(deps: RecoveryDeps): Promise<RecoveryResult> {
  const { disk, clock, directory } = deps;
  const oldNames = new Set(listDirectory(disk, directory));
  try {
    return await recover(deps);
  } catch (error) {
    if (!isDiskFullError(error) || !oldNames.has(currentFileName)) throw error;
    // This throws if an earlier directory sync failed. Otherwise CURRENT was not replaced, because
    // that sync is the only step after the rename, and no manifest in use lists the new files.
    await disk.syncDirectory(directory).catch(() => Promise.reject(error));
    for (const name of disk.listSync(directory)) {
      const isNew = !oldNames.has(name) && parseFileName(name).number > 0;
      if (isNew && !isUnrelatedFile(disk, directory, name))
        await retryWhileBusy(clock, () => disk.removeSync(`${directory}/${name}`));
    }
    await retryWhileBusy(clock, () => syncLogs(disk, directory, listOwnFiles(disk, directory)));
    return recoverReadOnly(deps);
  }
}

/** A killed process leaves unsynced records. Reads must not return one that a power cut can undo. */
async function syncLogs(disk: Disk, directory: string, names: readonly string[]): Promise<void> {
  for (const name of names) {
    if (parseFileName(name).kind !== "log") continue;
    const file = disk.openSync(`${directory}/${name}`, "reuse");
    await file.sync().finally(() => file.closeSync());
  }
}

/** Opens read-only, without writing any file or taking the lock. */
export async function recoverReadOnly(deps: RecoveryDeps): Promise<RecoveryResult> {
  const { disk, clock, directory, settings } = deps;
  // Read the manifest and the WALs in one step, because a concurrent writer deletes WALs soonest.
  const { found, state, replay } = await retryWhileBusy(clock, () => {
    const found = readDirectoryState(disk, directory, settings);
    const { fileNames, state } = found;
    assert(state !== undefined, "a read-only open must not create a database");
    return { found, state, replay: replayUnflushedLogs(disk, directory, fileNames, state) };
  });
  if (settings.readOnly || deps.repair === undefined) await checkTables(deps, state.version);
  const { databaseId, hashSeed } = state;
  const sealed = replay.logs.map((log) => {
    const { number, firstSequence } = log;
    const memtable = Memtable.fromLog({ logNumber: number, firstSequence, hashSeed }, log);
    return { memtable, log: new WalWriter(disk, directory, logName(number)) };
  });
  const { fileNames, unrelatedNumbers } = found;
  const nextFile = Math.max(state.nextFile, highestFileNumber(fileNames) + 1);
  const logNumber = firstFreeNumber(nextFile, unrelatedNumbers);
  const activeSegment = newSegment(deps, logNumber, state, replay.nextSequence);
  return {
    identity: { databaseId, hashSeed },
    version: state.version,
    metadataByTable: new Map(),
    manifest: undefined,
    activeSegment,
    sealedSegments: sealed.reverse(),
    sealedLogs: state.sealedLogs,
    nextFile: logNumber + 1,
    unrelatedNumbers,
    unfinishedFiles: unfinishedFilesOf(state, found),
    sequence: activeSegment.memtable.firstSequence + fileHeaderBytes,
    closedState: { ...state, nextSequence: replay.nextSequence },
    report: summarizeReplay(replay),
  };
}

function summarizeReplay(replay: ReplayResult): RecoveryResult["report"] {
  return {
    records: replay.logs.reduce((sum, log) => sum + log.records, 0),
    entries: replay.logs.reduce((sum, log) => sum + log.operations, 0),
    droppedBytes: replay.droppedBytes,
  };
}

export function replayUnflushedLogs(
  disk: Disk,
  directory: string,
  names: readonly string[],
  state: ManifestState,
): ReplayResult {
  checkManifestNotTruncated(disk, directory, names, state);
  return replayLogs({
    disk,
    directory,
    numbers: fileNumbers(names, "log").filter((number) => number >= state.logNumber),
    oldestNeeded: state.logNumber,
    sealed: state.sealedLogs,
    nextSequence: state.lastSequence,
  });
}

/** Checks that every table and blob file in the manifest exists and has the recorded size. */
function checkTables({ disk, clock, directory }: RecoveryDeps, version: Version): Promise<void> {
  return forEachWithRetries(clock, liveFiles(version), (file) =>
    checkFileSize(disk, directory, file),
  );
}

export function checkFileSize(disk: Disk, directory: string, expected: LiveFile): void {
  const file = expected.name;
  if (!disk.existsSync(`${directory}/${file}`)) {
    throw corruptionError({ file }, "the file is missing, but the manifest lists it");
  }
  const handle = disk.openSync(`${directory}/${file}`, "read");
  const bytes = handle.bytesSync();
  handle.closeSync();
  if (bytes === expected.bytes) return;
  throw corruptionError(
    { file, offset: Math.min(bytes, expected.bytes) },
    `the file is ${bytes} bytes long, but the manifest records ${expected.bytes} bytes`,
  );
}

/**
 * A file also appears to be missing if the manifest has lost the edit of a compaction. The data
 * is then in tables and blob files that the manifest does not list, so keep those in `lost/`.
 * While keys are lost, an unlisted file may be the intact copy of a quarantined one.
 */
async function preserveUnlistedFiles(
  disk: Disk,
  directory: string,
  names: readonly string[],
  version: Version,
): Promise<void> {
  const isData = (name: string) => ["table", "blob"].includes(parseFileName(name).kind);
  const unlisted = new Set(names.filter(isData));
  const missing = liveFiles(version).filter(({ name }) => !unlisted.delete(name));
  if (missing.length > 0) await preserveFiles(disk, directory, [...unlisted]);
  else if (version.lostKeys !== undefined) keepReturnedFiles(disk, directory, [...unlisted]);
}

function initialState(identity: DatabaseIdentity): ManifestState {
  return {
    ...identity,
    version: emptyVersion,
    nextFile: 1,
    lastSequence: fileHeaderBytes,
    logNumber: 0,
    sealedLogs: [],
  };
}

/** Called when CURRENT is missing. Throws CORRUPTION if the directory holds any data file. */
function rejectOrphanedData(names: readonly string[]): void {
  const dataFile = names.find((name) =>
    ["table", "blob", "log"].includes(parseFileName(name).kind),
  );
  if (dataFile === undefined) return;
  const problem = `the file is missing, but ${dataFile} exists`;
  throw corruptionError({ file: currentFileName }, `${problem}; ${salvageAdvice}`);
}

function removeObsoleteFiles(
  disk: Disk,
  directory: string,
  names: readonly string[],
  live: { readonly version: Version; readonly logNumber: number; readonly manifestNumber: number },
): void {
  const liveNames = new Set(liveFiles(live.version).map(({ name }) => name));
  for (const name of names) {
    const { kind, number } = parseFileName(name);
    const obsolete =
      ((kind === "table" || kind === "blob") && !liveNames.has(name)) ||
      (kind === "log" && number < live.logNumber) ||
      (kind === "manifest" && number !== live.manifestNumber);
    if (obsolete) tryRemove(disk, `${directory}/${name}`);
  }
}

function highestFileNumber(names: readonly string[]): number {
  return names.reduce((highest, name) => Math.max(highest, parseFileName(name).number), 0);
}

function listDirectory(disk: Disk, directory: string): readonly string[] {
  try {
    return disk.listSync(directory);
  } catch (error) {
    if (hasCode(error, "ENOENT")) return [];
    throw error;
  }
}
