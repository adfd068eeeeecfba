/**
 * Verifies a whole database: checksums, key order, Bloom filters, level invariants, entry counts
 * and WAL continuity. Takes no lock and writes nothing.
 */
import { compare } from "../base/bytes.ts";
import { currentFileName, tableName } from "../base/file-names.ts";
import { loadHash } from "../base/hash.ts";
import { type Disk, readWholeFile } from "../env/disk.ts";
import { corruptionError, errorMessage, isEngineError } from "../errors.ts";
import type { ManifestState } from "../manifest/version.ts";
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
import type { ReplayResult } from "../wal/replay.ts";
import { describeTableFile } from "./inspect-table.ts";

/** A verification failure: the file, the byte offset if known, and a description. */
export interface VerifyProblem {
  readonly file: string;
  readonly offset: number | undefined;
  readonly what: string;
}

/** The result of `verifyEngine`. `ok` is true if `problems` is empty. */
export interface VerifyReport {
  readonly ok: boolean;
  readonly tables: number;
  readonly tableEntries: number;
  readonly logs: number;
  readonly logEntries: number;
  /** Bytes of incomplete, unsynced data at the end of the WAL. Normal after a crash. */
  readonly droppedBytes: number;
  readonly droppedAt: { readonly file: string; readonly offset: number } | undefined;
  readonly problems: readonly VerifyProblem[];
}

/**
 * Maximum number of verification attempts. Verification restarts if a running engine deletes a file
 * in the meantime. A restart is fast, because it skips the tables that are already verified.
 */
const attemptsMax = 20;
const readOnlySettings = resolveEngineSettings({ readOnly: true }, { memoryBytes: 0 });

export async function verifyDatabase(disk: Disk, directory: string): Promise<VerifyReport> {
  await Promise.all([loadHash(), loadFilterPackage()]);
  /** Entry count of each verified table, by file number. */
  const verifiedTables = new Map<number, number>();
  for (let attempts = 1; ; attempts++) {
    const problems: VerifyProblem[] = [];
    const found = runCheck(problems, currentFileName, () =>
      readDirectoryState(disk, directory, readOnlySettings),
    );
    const state = found?.state;
    const tables = state?.version.levels.flat() ?? [];
    let tableEntries = 0;
    let replay: ReplayResult | undefined;
    if (found !== undefined && state !== undefined) {
      for (const info of tables) {
        const { number } = info;
        const check = () => verifiedTables.get(number) ?? verifyTable(disk, directory, state, info);
        const entries = runCheck(problems, tableName(number), check);
        if (entries === undefined) addRemainingProblems(problems, disk, directory, number);
        else verifiedTables.set(number, entries);
        tableEntries += entries ?? 0;
      }
      replay = runCheck(problems, "the commit logs", () =>
        replayUnflushedLogs(disk, directory, found.fileNames, state),
      );
    }
    const mayRetry = problems.length > 0 && attempts < attemptsMax;
    if (mayRetry && hasChanged(disk, directory, found)) continue;
    return {
      ok: problems.length === 0,
      tables: tables.length,
      tableEntries,
      logs: replay?.logs.length ?? 0,
      logEntries: replay?.logs.reduce((sum, log) => sum + log.operations, 0) ?? 0,
      droppedBytes: replay?.droppedBytes ?? 0,
      droppedAt: replay?.stoppedAt,
      problems,
    };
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

function verifyTable(disk: Disk, directory: string, state: ManifestState, info: TableInfo): number {
  const { number } = info;
  const path = `${directory}/${tableName(number)}`;
  const cache = new BlockCache(0);
  const table = Table.open({ disk, path, info, hashSeed: state.hashSeed, cache });
  try {
    const { entries } = table.verify();
    const { smallest, largest } = describeTable(disk, path, number).info;
    if (compare(smallest, info.smallest) === 0 && compare(largest, info.largest) === 0) {
      return entries;
    }
    const place = { file: tableName(number), offset: 0 };
    throw corruptionError(place, "the table's key range does not match the manifest");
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
    const place = isEngineError(error) ? error.place : undefined;
    problems.push({ file: place?.file ?? file, offset: place?.offset, what: errorMessage(error) });
    return undefined;
  }
}
