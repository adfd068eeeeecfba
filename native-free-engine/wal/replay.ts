/**
 * Replays WAL files. Replay stops at the first unreadable record and drops the rest as a torn tail.
 * If the manifest or a later record shows that the unreadable bytes had been synced, replay throws
 * CORRUPTION instead. That later record may be in a newer WAL file.
 *
 * A torn tail is the end of a WAL that a crash left partly written. Each record stores the sequence
 * number up to which the WAL had been synced when the record was written (`durableSequence`).
 *
 * Example: record 2 of three is unreadable. If record 3 was written before record 2 was synced, a
 * crash may have stored their sectors out of order, so replay keeps record 1 and drops records 2
 * and 3. If record 3 shows that record 2 had been synced, the disk has damaged it since, and replay
 * throws CORRUPTION.
 */

import { trimTrailingZeros } from "../base/bytes.ts";
import { logName } from "../base/file-names.ts";
import { allocateArena } from "../env/arena.ts";
import { type Disk, readFullySync } from "../env/disk.ts";
import { corruptionError, EngineError } from "../errors.ts";
import { hasValidOperations } from "./operation.ts";
import {
  fileHeaderBytes,
  type HeaderReadResult,
  logMagic,
  readFileHeader,
  readRecord,
  recordTypeGroup,
  recordTypeSeal,
  scanRecords,
} from "./record.ts";

/** A closed database keeps its newest writes in a WAL, which tools mistake for a diagnostic log. */
const missingLogAdvice =
  'it holds the newest writes, so copy it from the original directory (a rule such as "*.log" in .gitignore omits it)';

/** A WAL that was synced by a clean close or by recovery. Its first `end` bytes must be valid. */
export interface SealedLog {
  readonly number: number;
  readonly end: number;
}

export interface ReplayedLog {
  readonly number: number;
  readonly firstSequence: number;
  /** The file's contents, in shared memory so that a flush thread can read them. */
  readonly arena: Uint8Array;
  /** Records in [fileHeaderBytes, end) are valid. */
  readonly end: number;
  readonly records: number;
  readonly operations: number;
}

export interface ReplayResult {
  readonly logs: readonly ReplayedLog[];
  /** The first unused sequence number. */
  readonly nextSequence: number;
  /** Bytes discarded at the end of the WAL as a torn write. */
  readonly droppedBytes: number;
  /** Where the discarded bytes start. Undefined if every WAL was replayed in full. */
  readonly stoppedAt: { readonly file: string; readonly offset: number } | undefined;
}

interface LoadedLog {
  readonly number: number;
  readonly file: string;
  readonly arena: Uint8Array;
  readonly bytes: number;
  readonly header: HeaderReadResult;
}

/** Describes the valid prefix of one WAL file. */
interface ParsedLog {
  readonly firstSequence: number;
  /** Offset after the last valid record. */
  readonly end: number;
  readonly records: number;
  readonly operations: number;
  /** Why parsing stopped early, or undefined if the whole file was valid. */
  readonly problem: string | undefined;
}

/**
 * Reads the WALs with the file numbers in `numbers`, which must be ascending. A WAL is invalid if
 * its first sequence is below `nextSequence`. Throws CORRUPTION, FORMAT_TOO_NEW or a system error.
 */
export function replayLogs(options: {
  readonly disk: Disk;
  readonly directory: string;
  readonly numbers: readonly number[];
  /** Number of the oldest WAL that has not been flushed. */
  readonly oldestNeeded: number;
  /** The WALs that the manifest lists as complete. */
  readonly sealed: readonly SealedLog[];
  readonly nextSequence: number;
}): ReplayResult {
  const loaded = options.numbers.map((number) => loadLog(options.disk, options.directory, number));
  for (const { number } of options.sealed) {
    if (number < options.oldestNeeded || options.numbers.includes(number)) continue;
    const file = logName(number);
    throw corruptionError(
      { file },
      `the file is listed in the manifest but is missing; ${missingLogAdvice}`,
    );
  }
  const missingPredecessor = describeMissingPredecessor(options.oldestNeeded, loaded[0]);
  const logs: ReplayedLog[] = [];
  let nextSequence = options.nextSequence;
  let previous: SealedLog | undefined;
  for (const [position, log] of loaded.entries()) {
    const parsed = parseLog(log, nextSequence);
    const laterLogs = loaded.slice(position + 1);
    const sealedEnd = options.sealed.find((other) => other.number === log.number)?.end;
    const gap = position === 0 ? missingPredecessor : describeGap(log, parsed, previous);
    const stop = (at: number, sequence: number, what: string) =>
      stopReplay(logs, log, { at, sequence, what, sealedEnd, laterLogs });
    if (gap !== undefined) return stop(0, nextSequence, gap);
    if (parsed.records > 0) logs.push({ ...log, ...parsed });
    const isTruncated = sealedEnd !== undefined && parsed.end < sealedEnd;
    const isComplete = laterLogs.length === 0 || hasExpectedLength(parsed, log, laterLogs[0]!);
    if (parsed.problem !== undefined || isTruncated || !isComplete) {
      const what = parsed.problem ?? `log ends before byte ${sealedEnd ?? log.bytes}`;
      return stop(parsed.end, parsed.firstSequence + parsed.end, what);
    }
    nextSequence = parsed.firstSequence + parsed.end;
    previous = { number: log.number, end: parsed.end };
  }
  return { logs, nextSequence, droppedBytes: 0, stoppedAt: undefined };
}

export function loadLog(disk: Disk, directory: string, number: number): LoadedLog {
  const file = logName(number);
  const handle = disk.openSync(`${directory}/${file}`, "read");
  try {
    const size = handle.bytesSync();
    const arena = allocateArena((size + 7) & ~7);
    const bytes = readFullySync(handle, arena, 0, size, 0);
    const header = readFileHeader(arena, bytes, { magic: logMagic, number });
    return { number, file, arena, bytes, header };
  } finally {
    handle.closeSync();
  }
}

function parseLog(log: LoadedLog, nextSequence: number): ParsedLog {
  const result = log.header;
  const empty = { firstSequence: nextSequence, end: 0, records: 0, operations: 0 };
  switch (result.kind) {
    case "tooNew":
      throw new EngineError(
        "FORMAT_TOO_NEW",
        `${log.file} has format version ${result.version}; upgrade Everwrite to read it`,
        { place: { file: log.file, offset: 8 } },
      );
    case "damaged":
      return { ...empty, problem: result.what };
  }
  const { firstSequence } = result.header;
  if (firstSequence < nextSequence) {
    const problem = `log begins at sequence ${firstSequence}, expected at least ${nextSequence}`;
    return { ...empty, problem };
  }
  let at = fileHeaderBytes;
  let records = 0;
  let operations = 0;
  let sealed = false;
  for (;;) {
    const record = readRecord(log.arena, at, log.bytes, log.number);
    const base = { firstSequence, end: at, records, operations };
    if (record.kind === "end") return { ...base, problem: undefined };
    if (record.kind === "unreadable") {
      // A seal record ends the WAL, so unreadable bytes after it are not an error.
      return { ...base, problem: sealed ? undefined : record.what };
    }
    if (record.type !== recordTypeGroup && record.type !== recordTypeSeal) {
      return { ...base, problem: `record of unknown type ${record.type}` };
    }
    if (sealed) return { ...base, problem: "unexpected record after the log's seal" };
    if (!hasValidOperations(log.arena, record)) {
      return { ...base, problem: `record does not hold ${record.operations} valid operations` };
    }
    sealed = record.type === recordTypeSeal;
    records += 1;
    operations += record.operations;
    at = record.next;
  }
}

/**
 * Returns an error message if an unflushed WAL is missing before `first`. A crash can lose an
 * unsynced WAL file but keep a newer one. Replay must then drop the newer WAL too.
 */
function describeMissingPredecessor(oldestNeeded: number, first?: LoadedLog): string | undefined {
  const result = first?.header;
  if (result?.kind !== "header" || result.header.previousNumber < oldestNeeded) return undefined;
  return `the previous log, ${logName(result.header.previousNumber)}, is missing`;
}

/** Returns an error message if a WAL's header does not match the previous WAL's number and size. */
function describeGap(
  { header }: LoadedLog,
  parsed: ParsedLog,
  previous?: SealedLog,
): string | undefined {
  if (previous === undefined || parsed.end === 0 || header.kind !== "header") return undefined;
  const { previousNumber, previousEnd } = header.header;
  if (previousNumber === previous.number && previousEnd === previous.end) return undefined;
  const expected = `${logName(previousNumber)} should end at byte ${previousEnd}`;
  return `${expected}, but ${logName(previous.number)} ends at byte ${previous.end}`;
}

/** Checks that a WAL is not truncated. The header of the next WAL records the expected length. */
function hasExpectedLength(parsed: ParsedLog, log: LoadedLog, successor: LoadedLog): boolean {
  const result = successor.header;
  if (result.kind !== "header" || result.header.previousNumber !== log.number) return true;
  return parsed.end >= result.header.previousEnd;
}

/**
 * Ends the replay at an unreadable record and drops the rest as a torn write. Throws CORRUPTION if
 * the manifest or a later record shows that the unreadable record had been synced.
 */
function stopReplay(
  logs: readonly ReplayedLog[],
  log: LoadedLog,
  failure: {
    readonly at: number;
    readonly sequence: number;
    readonly what: string;
    readonly sealedEnd: number | undefined;
    readonly laterLogs: readonly LoadedLog[];
  },
): ReplayResult {
  const { at, sequence, what, sealedEnd, laterLogs } = failure;
  if (sealedEnd !== undefined && at < sealedEnd) {
    throw corruptionError(
      { file: log.file, offset: at },
      `${what}, although the manifest lists the log as complete`,
    );
  }
  let end = sequence;
  for (const [position, other] of [log, ...laterLogs].entries()) {
    const from = Math.max(position === 0 ? at : 0, fileHeaderBytes);
    const base = other.header.kind === "header" ? other.header.header.firstSequence : 0;
    const contents = other.arena.subarray(0, other.bytes);
    for (const { at: offset, record } of scanRecords(contents, other.number, from)) {
      if (record?.type !== recordTypeGroup && record?.type !== recordTypeSeal) continue;
      if (record.durableSequence > sequence) {
        const proof = `${other.file} at byte ${offset} records that this data was synced`;
        throw corruptionError({ file: log.file, offset: at }, `${what}; ${proof}`);
      }
      end = Math.max(end, base + record.next);
    }
  }
  // Trailing zeros are preallocated space, not lost data.
  const dataEnd = trimTrailingZeros(log.arena, 0, log.bytes);
  const dropped = laterLogs.reduce((sum, other) => sum + other.bytes, dataEnd - at);
  return {
    logs,
    nextSequence: Math.max(end, sequence + log.bytes),
    droppedBytes: Math.max(0, dropped),
    stoppedAt: { file: log.file, offset: at },
  };
}
