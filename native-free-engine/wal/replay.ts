/**
 * Replays WAL files. Replay stops at the first unreadable record and drops the rest as a torn tail.
 * If the manifest or a later record shows that the unreadable bytes had been synced, replay throws
 * CORRUPTION instead. That later record may be in a newer WAL file.
 */
import { assert } from "../base/assert.ts";
import { trimTrailingZeros } from "../base/bytes.ts";
import { logName } from "../base/file-names.ts";
import { type Disk, readFullySync } from "../env/disk.ts";
import { corruptionError, EngineError } from "../errors.ts";
import { isValidPayload } from "./operation.ts";
import {
  fileHeaderBytes,
  type HeaderReadResult,
  logMagic,
  readFileHeader,
  readRecord,
  recordTypeGroup,
  recordTypeSeal,
} from "./record.ts";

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
  /** File number and length of the preceding WAL, according to this WAL's header. */
  readonly previousNumber: number;
  readonly previousEnd: number;
  /** Offset after the last valid record. */
  readonly end: number;
  readonly records: number;
  readonly operations: number;
  /** True if the WAL has a seal record, which marks the file as complete. */
  readonly sealed: boolean;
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
    throw corruptionError({ file }, "the file is listed in the manifest but is missing");
  }
  const missingPredecessor = describeMissingPredecessor(options.oldestNeeded, loaded[0]);
  const logs: ReplayedLog[] = [];
  let nextSequence = options.nextSequence;
  let previous: { number: number; end: number } | undefined;
  for (const [position, log] of loaded.entries()) {
    const parsed = parseLog(log, nextSequence);
    const laterLogs = loaded.slice(position + 1);
    const sealedEnd = options.sealed.find((other) => other.number === log.number)?.end;
    const gap = position === 0 ? missingPredecessor : describeGap(parsed, previous);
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
    const arena = new Uint8Array(new SharedArrayBuffer((size + 7) & ~7));
    const bytes = readFullySync(handle, arena, 0, size, 0);
    const header = readFileHeader(arena, bytes, { magic: logMagic, number });
    return { number, file, arena, bytes, header };
  } finally {
    handle.closeSync();
  }
}

function parseLog(log: LoadedLog, nextSequence: number): ParsedLog {
  const result = log.header;
  const empty = { previousNumber: 0, previousEnd: 0, records: 0, operations: 0, sealed: false };
  switch (result.kind) {
    case "tooNew":
      throw new EngineError(
        "FORMAT_TOO_NEW",
        `${log.file} has format version ${result.version}; upgrade Everwrite to read it`,
        { place: { file: log.file, offset: 8 } },
      );
    case "damaged":
      return { ...empty, firstSequence: nextSequence, end: 0, problem: result.what };
  }
  const { firstSequence, previousNumber, previousEnd } = result.header;
  if (firstSequence < nextSequence) {
    const problem = `log begins at sequence ${firstSequence}, expected at least ${nextSequence}`;
    return { ...empty, firstSequence: nextSequence, end: 0, problem };
  }
  let at = fileHeaderBytes;
  let records = 0;
  let operations = 0;
  let sealed = false;
  for (;;) {
    const record = readRecord(log.arena, at, log.bytes, log.number);
    const base = { firstSequence, previousNumber, previousEnd, records, operations, sealed };
    if (record.kind === "end") return { ...base, end: at, problem: undefined };
    if (record.kind === "unreadable") {
      // A seal record ends the WAL, so unreadable bytes after it are not an error.
      return { ...base, end: at, problem: sealed ? undefined : record.what };
    }
    if (record.type !== recordTypeGroup && record.type !== recordTypeSeal) {
      return { ...base, end: at, problem: `record of unknown type ${record.type}` };
    }
    if (sealed) return { ...base, end: at, problem: "unexpected record after the log's seal" };
    const { payloadAt, next, operations: count, type } = record;
    const isBadSeal = type === recordTypeSeal && count > 0;
    if (isBadSeal || !isValidPayload(log.arena, payloadAt, next, count)) {
      return { ...base, end: at, problem: `record does not hold ${count} valid operations` };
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
function describeGap(parsed: ParsedLog, previous: SealedLog | undefined): string | undefined {
  if (previous === undefined || parsed.end === 0) return undefined;
  if (parsed.previousNumber === previous.number && parsed.previousEnd === previous.end) {
    return undefined;
  }
  const expected = `${logName(parsed.previousNumber)} should end at byte ${parsed.previousEnd}`;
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
    const from = position === 0 ? at : fileHeaderBytes;
    for (const record of readableRecords(other, from)) {
      if (record.durableSequence > sequence) {
        const proof = `${other.file} at byte ${record.at} records that this data was synced`;
        throw corruptionError({ file: log.file, offset: at }, `${what}; ${proof}`);
      }
      end = Math.max(end, record.endSequence);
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

/** Yields every valid record from offset `from` on, skipping corrupt bytes. */
function* readableRecords(
  log: LoadedLog,
  from: number,
): Generator<{ at: number; durableSequence: number; endSequence: number }> {
  const result = log.header;
  const base = result.kind === "header" ? result.header.firstSequence : 0;
  assert(from % 8 === 0, "a record offset must be a multiple of 8");
  for (let at = Math.max(from, fileHeaderBytes); at < log.bytes; ) {
    const type = log.arena[at + 8];
    const isKnownType = type === recordTypeGroup || type === recordTypeSeal;
    const record = isKnownType ? readRecord(log.arena, at, log.bytes, log.number) : undefined;
    if (record?.kind !== "record") {
      at += 8;
      continue;
    }
    yield { at, durableSequence: record.durableSequence, endSequence: base + record.next };
    at = record.next;
  }
}
