/**
 * Verifies a whole database: checksums, key order, Bloom filters, level invariants, entry counts,
 * blob references and WAL continuity. Takes no lock and writes nothing.
 */
import { isDeepStrictEqual } from "node:util";
import { compare } from "../base/bytes.ts";
import { blobName, currentFileName, pathIn, tableName, tablePath } from "../base/file-names.ts";
import { loadHash } from "../base/hash.ts";
import { blobUsage } from "../blob/usage.ts";
import type { Clock } from "../env/clock.ts";
import { type Disk, readWholeFile } from "../env/disk.ts";
import { retryWhileBusy } from "../env/retries.ts";
import { systemClock } from "../env/system-clock.ts";
import { corruptionError, errorMessage, ioError, isBusyError, isEngineError } from "../errors.ts";
import { liveFiles, type ManifestState } from "../manifest/version.ts";
import { resolveEngineSettings } from "../options.ts";
import {
  type DirectoryState,
  readDirectoryState,
  replayUnflushedLogs,
} from "../recovery/recovery.ts";
import { BlockCache } from "../sstable/block-cache.ts";
import { loadFilterPackage } from "../sstable/bloom-filter.ts";
import { describeTable } from "../sstable/metadata.ts";
import { Table } from "../sstable/table.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import { BlobChecker, type CheckedBlobFiles } from "./blob-checker.ts";
import { describeTableFile } from "./inspect-table.ts";
import { withPinnedFiles } from "./pinned-files.ts";
import { blobFileProblems, type UnreadableValues, verifyReferences } from "./verify-blobs.ts";

/** A verification failure: the file, the byte offset if known, and a description. */
export interface VerifyProblem {
  /** The file in which `verifyEngine` found a problem. */
  readonly file: string;
  /** The byte offset of the problem in that file, if known. */
  readonly offset: number | undefined;
  /** A description of the damage that `verifyEngine` found in the file. */
  readonly what: string;
}

/** The result of `verifyEngine`. `ok` is true if `problems` is empty. */
export interface VerifyReport {
  /** True if `verifyEngine` found no problem. */
  readonly ok: boolean;
  /** Number of table files that were checked. */
  readonly tables: number;
  /** Number of entries in the table files (SSTables) that were checked. */
  readonly tableEntries: number;
  /** Number of blob files, which hold large values, that were checked. */
  readonly blobFiles: number;
  /**
   * Number of intact values in the blob files, which hold large values. Deleted and overwritten
   * values that are still on disk count too.
   */
  readonly blobRecords: number;
  /** Number of non-empty write-ahead log files that were checked. */
  readonly logs: number;
  /** Number of writes in the write-ahead log files that were checked. */
  readonly logEntries: number;
  /** Bytes of incomplete, unsynced data at the end of the write-ahead log. Normal after a crash. */
  readonly droppedBytes: number;
  /**
   * The write-ahead log file and byte offset at which a write that a crash left incomplete starts.
   * Undefined if there is none.
   */
  readonly droppedAt: { readonly file: string; readonly offset: number } | undefined;
  /** The damage that `verifyEngine` found. Empty for an intact database. */
  readonly problems: readonly VerifyProblem[];
}

/**
 * Maximum number of verification attempts. Verification restarts if a running engine deletes a file
 * in the meantime. A restart is fast, because it skips the files that are already verified.
 */
const attemptsMax = 20;
const readOnlySettings = resolveEngineSettings({ readOnly: true }, { memoryBytes: 0 });

/** The results that later attempts reuse, by file number. */
interface VerifiedFiles {
  readonly tables: Map<number, UnreadableValues>;
  readonly blobFiles: CheckedBlobFiles;
}

const emptyCounts = {
  tables: 0,
  tableEntries: 0,
  blobFiles: 0,
  blobRecords: 0,
  logs: 0,
  logEntries: 0,
  droppedBytes: 0,
  droppedAt: undefined,
};

export async function verifyDatabase(
  disk: Disk,
  directory: string,
  clock: Clock = systemClock,
): Promise<VerifyReport> {
  await Promise.all([loadHash(), loadFilterPackage()]);
  const verified: VerifiedFiles = { tables: new Map(), blobFiles: new Map() };
  return retryWhileBusy(clock, () => verifyUntilUnchanged(disk, directory, verified));
}

function verifyUntilUnchanged(
  disk: Disk,
  directory: string,
  verified: VerifiedFiles,
): VerifyReport {
  for (let attempts = 1; ; attempts++) {
    const problems: VerifyProblem[] = [];
    const found = runCheck(problems, currentFileName, () =>
      readDirectoryState(disk, directory, readOnlySettings),
    );
    let counts: Omit<VerifyReport, "ok" | "problems"> = emptyCounts;
    if (found?.state !== undefined) {
      const { state, fileNames } = found;
      // Resolving a table's references takes longer than compacting the table. Without pinning, a
      // running engine could therefore delete a file during every attempt.
      const paths = liveFiles(state.version).map(({ name }) => pathIn(directory, name));
      counts = withPinnedFiles(disk, paths.reverse(), (pinnedDisk) => {
        // Read the WAL files first, because they are deleted soonest.
        const logProblems: VerifyProblem[] = [];
        const logCounts = verifyLogs(logProblems, pinnedDisk, directory, fileNames, state);
        const fileCounts = verifyLiveFiles(problems, pinnedDisk, directory, state, verified);
        problems.push(...logProblems);
        for (const { file, problem } of state.version.lostKeys ?? [])
          problems.push({ file, offset: undefined, what: `${problem}; its keys are lost` });
        return { ...fileCounts, ...logCounts };
      });
    }
    const mayRetry = problems.length > 0 && attempts < attemptsMax;
    if (mayRetry && hasChanged(disk, directory, found)) continue;
    return { ok: problems.length === 0, ...counts, problems };
  }
}

function verifyLogs(
  problems: VerifyProblem[],
  disk: Disk,
  directory: string,
  fileNames: DirectoryState["fileNames"],
  state: ManifestState,
) {
  const replay = runCheck(problems, "the commit logs", () =>
    replayUnflushedLogs(disk, directory, fileNames, state),
  );
  return {
    logs: replay?.logs.length ?? 0,
    logEntries: replay?.logs.reduce((sum, log) => sum + log.operations, 0) ?? 0,
    droppedBytes: replay?.droppedBytes ?? 0,
    droppedAt: replay?.stoppedAt,
  };
}

function verifyLiveFiles(
  problems: VerifyProblem[],
  disk: Disk,
  directory: string,
  state: ManifestState,
  verified: VerifiedFiles,
) {
  const tables = state.version.levels.flat();
  const blobFiles = blobUsage(tables);
  const counts = {
    tables: tables.length,
    tableEntries: 0,
    blobFiles: blobFiles.size,
    blobRecords: 0,
  };
  const checker = new BlobChecker(disk, directory, state.hashSeed, verified.blobFiles);
  try {
    for (const info of tables) {
      const { number } = info;
      const unreadable =
        verified.tables.get(number) ??
        runCheck(problems, tableName(number), () => {
          verifyTable(disk, directory, state, info);
          if (info.blobFiles === undefined) return new Map();
          return verifyReferences(checker, info, readWholeFile(disk, tablePath(directory, number)));
        });
      if (unreadable === undefined) addRemainingProblems(problems, disk, directory, number);
      else {
        verified.tables.set(number, unreadable);
        counts.tableEntries += info.entries;
      }
    }
    for (const usage of blobFiles.values()) {
      const file = blobName(usage.number);
      const referringTables = tables.flatMap((table) => {
        const recordedBytes = table.blobFiles?.find(({ number }) => number === usage.number)?.bytes;
        if (recordedBytes === undefined) return [];
        return { recordedBytes, unreadable: verified.tables.get(table.number) };
      });
      runCheck(problems, file, () => {
        for (const problem of blobFileProblems(checker, usage, referringTables))
          problems.push({ file, ...problem });
        counts.blobRecords += checker.checkFile(usage.number).records;
      });
    }
    return counts;
  } finally {
    checker.close();
  }
}

/** Whether the directory differs from `before`. An unreadable directory has the state undefined. */
function hasChanged(disk: Disk, directory: string, before: DirectoryState | undefined): boolean {
  try {
    const now = readDirectoryState(disk, directory, readOnlySettings);
    return directoryFingerprint(now) !== directoryFingerprint(before);
  } catch {
    return before !== undefined;
  }
}

/** Returns a string that changes when the directory listing or the set of live tables changes. */
function directoryFingerprint(found: DirectoryState | undefined): string {
  const numbers = found?.state?.version.levels.map((tables) => tables.map(({ number }) => number));
  return JSON.stringify([found?.fileNames, numbers, found?.state?.logNumber]);
}

function verifyTable(disk: Disk, directory: string, state: ManifestState, info: TableInfo): void {
  const { number } = info;
  const path = `${directory}/${tableName(number)}`;
  const cache = new BlockCache(0);
  const table = Table.open({ disk, path, info, hashSeed: state.hashSeed, cache });
  try {
    table.verify();
    const { smallest, largest, blobFiles } = describeTable(disk, path, number).info;
    const place = { file: tableName(number), offset: 0 };
    if (compare(smallest, info.smallest) !== 0 || compare(largest, info.largest) !== 0)
      throw corruptionError(place, "the table's key range does not match the manifest");
    if (!isDeepStrictEqual(blobFiles, info.blobFiles))
      throw corruptionError(place, "table property blobFiles does not match the manifest");
  } finally {
    table.release();
  }
}

/** Adds a table's other corrupt regions to `problems`, since `Table.verify` reports only one. */
function addRemainingProblems(
  problems: VerifyProblem[],
  disk: Disk,
  directory: string,
  number: number,
): void {
  const file = tableName(number);
  const path = `${directory}/${file}`;
  if (!disk.existsSync(path)) return;
  const { damage } = describeTableFile(readWholeFile(disk, path), { name: file, number }, 0);
  for (const { offset, what } of damage) {
    if (problems.some((other) => other.file === file && other.offset === offset)) continue;
    problems.push({ file, offset, what });
  }
}

/** Runs `check`. Adds corruption and system errors to `problems`, and rethrows other errors. */
function runCheck<T>(problems: VerifyProblem[], file: string, check: () => T): T | undefined {
  try {
    return check();
  } catch (error) {
    if (isEngineError(error) && error.code !== "CORRUPTION") throw error;
    if (isBusyError(error)) throw ioError({ file }, "read", error);
    const place = isEngineError(error) ? error.place : undefined;
    problems.push({ file: place?.file ?? file, offset: place?.offset, what: errorMessage(error) });
    return undefined;
  }
}
