/**
 * Replays WAL files. Replay stops at the first unreadable record and drops the rest as a torn tail.
 * If a later record or the manifest shows that the unreadable bytes were once durable, it throws
 * CORRUPTION instead. Sequence numbers continue across files, so the rule spans all WALs.
 */
import { assert } from "../base/assert.ts";
import { logName } from "../base/file-names.ts";
import { type Disk, readFullySync } from "../env/disk.ts";
import { corruptionError, EngineError } from "../errors.ts";
import { areOperations } from "./operation.ts";
import {
  fileHeaderBytes,
  logMagic,
  readFileHeader,
  readRecord,
  typeGroup,
  typeSeal,
} from "./record.ts";

/** A WAL that was closed cleanly or rewritten by recovery. It must be readable up to `end`. */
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

export interface Replay {
  readonly logs: readonly ReplayedLog[];
  /** The first unused sequence number. */
  readonly nextSequence: number;
  /** Size of the discarded tail. */
  readonly droppedBytes: number;
  readonly stoppedAt: { readonly file: string; readonly offset: number } | undefined;
}

interface LoadedLog {
  readonly number: number;
  readonly file: string;
  readonly arena: Uint8Array;
  readonly bytes: number;
}

/** Describes the valid prefix of one WAL file. */
interface Extent {
  readonly firstSequence: number;
  readonly previousNumber: number;
  readonly previousEnd: number;
  readonly end: number;
  readonly records: number;
  readonly operations: number;
  readonly sealed: boolean;
  /** Why parsing stopped early, or undefined if the whole file was valid. */
  readonly trouble: string | undefined;
}

/**
 * Reads the WALs in `numbers`, which must be ascending. No WAL may start before `nextSequence`.
 * Throws CORRUPTION, FORMAT_TOO_NEW or a system error.
 */
export function replayLogs(options: {
  readonly disk: Disk;
  readonly directory: string;
  readonly numbers: readonly number[];
  /** Number of the oldest WAL that has not been flushed. */
  readonly oldestNeeded: number;
  readonly sealed: readonly SealedLog[];
  readonly nextSequence: number;
}): Replay {
  const loaded = options.numbers.map((number) => loadLog(options.disk, options.directory, number));
  refuseMissing(options.oldestNeeded, options.sealed, loaded);
  const lost = missingBefore(options.oldestNeeded, loaded[0]);
  const logs: ReplayedLog[] = [];
  let nextSequence = options.nextSequence;
  let previous: { number: number; end: number } | undefined;
  for (const [position, log] of loaded.entries()) {
    const extent = readExtent(log, nextSequence);
    const rest = loaded.slice(position + 1);
    const sealedEnd = options.sealed.find((other) => other.number === log.number)?.end;
    const gap = position === 0 ? lost : gapBefore(extent, previous);
    if (gap !== undefined) {
      return stop(logs, log, { at: 0, sequence: nextSequence, what: gap, sealedEnd, rest });
    }
    if (extent.records > 0) logs.push({ ...log, ...extent });
    const shortOfSeal = sealedEnd !== undefined && extent.end < sealedEnd;
    const ended = rest.length === 0 || endsBefore(extent, log, rest[0]!);
    if (extent.trouble !== undefined || shortOfSeal || !ended) {
      const what = extent.trouble ?? `log ends before byte ${sealedEnd ?? log.bytes}`;
      const sequence = extent.firstSequence + extent.end;
      return stop(logs, log, { at: extent.end, sequence, what, sealedEnd, rest });
    }
    nextSequence = extent.firstSequence + extent.end;
    previous = { number: log.number, end: extent.end };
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
    return { number, file, arena, bytes };
  } finally {
    handle.closeSync();
  }
}

function readExtent(log: LoadedLog, nextSequence: number): Extent {
  const found = readFileHeader(log.arena, log.bytes, { magic: logMagic, number: log.number });
  const nothing = { previousNumber: 0, previousEnd: 0, records: 0, operations: 0, sealed: false };
  switch (found.kind) {
    case "tooNew":
      throw new EngineError(
        "FORMAT_TOO_NEW",
        `${log.file} has format version ${found.version}; upgrade Everwrite to read it`,
        { place: { file: log.file, offset: 8 } },
      );
    case "damaged":
      return { ...nothing, firstSequence: nextSequence, end: 0, trouble: found.what };
    case "header":
      break;
  }
  const { firstSequence, previousNumber, previousEnd } = found.header;
  if (firstSequence < nextSequence) {
    const trouble = `log begins at sequence ${firstSequence}, before ${nextSequence}`;
    return { ...nothing, firstSequence: nextSequence, end: 0, trouble };
  }
  let at = fileHeaderBytes;
  let records = 0;
  let operations = 0;
  let sealed = false;
  for (;;) {
    const record = readRecord(log.arena, at, log.bytes, log.number);
    const base = { firstSequence, previousNumber, previousEnd, records, operations, sealed };
    if (record.kind === "end") return { ...base, end: at, trouble: undefined };
    if (record.kind === "unreadable") {
      // Only preallocated space follows a seal, so garbage there is harmless.
      return { ...base, end: at, trouble: sealed ? undefined : record.what };
    }
    if (record.type !== typeGroup && record.type !== typeSeal) {
      return { ...base, end: at, trouble: `record of unknown type ${record.type}` };
    }
    if (sealed) return { ...base, end: at, trouble: "unexpected record after the log's seal" };
    const { payloadAt, next, operations: count, type } = record;
    if ((type === typeSeal && count > 0) || !areOperations(log.arena, payloadAt, next, count)) {
      return { ...base, end: at, trouble: `record does not hold ${count} valid operations` };
    }
    sealed = record.type === typeSeal;
    records += 1;
    operations += record.operations;
    at = record.next;
  }
}

/** Throws CORRUPTION if an unflushed WAL that the manifest lists as sealed is missing. */
function refuseMissing(
  oldestNeeded: number,
  sealed: readonly SealedLog[],
  loaded: readonly LoadedLog[],
): void {
  const gone = sealed.find(
    ({ number }) => number >= oldestNeeded && !loaded.some((log) => log.number === number),
  );
  if (gone !== undefined) {
    throw corruptionError(
      { file: logName(gone.number) },
      "the file is listed in the manifest but is missing",
    );
  }
}

/**
 * Returns a message if the first WAL's predecessor is needed but missing. A crash can lose an
 * unsynced WAL file and keep a later one, which must then be dropped too.
 */
function missingBefore(oldestNeeded: number, first: LoadedLog | undefined): string | undefined {
  if (first === undefined) return undefined;
  const found = readFileHeader(first.arena, first.bytes, { magic: logMagic, number: first.number });
  if (found.kind !== "header" || found.header.previousNumber < oldestNeeded) return undefined;
  return `log continues ${logName(found.header.previousNumber)}, which is missing`;
}

/** Returns a message if this WAL does not start where the previous one ends. */
function gapBefore(
  extent: Extent,
  previous: { readonly number: number; readonly end: number } | undefined,
): string | undefined {
  if (previous === undefined || extent.end === 0) return undefined;
  if (extent.previousNumber === previous.number && extent.previousEnd === previous.end) {
    return undefined;
  }
  const said = `log continues ${logName(extent.previousNumber)} at byte ${extent.previousEnd}`;
  return `${said}, but ${logName(previous.number)} ends at byte ${previous.end}`;
}

/** Checks that the WAL is at least as long as its successor's header states. */
function endsBefore(extent: Extent, log: LoadedLog, successor: LoadedLog): boolean {
  const found = readFileHeader(successor.arena, successor.bytes, {
    magic: logMagic,
    number: successor.number,
  });
  if (found.kind !== "header" || found.header.previousNumber !== log.number) return true;
  return extent.end >= found.header.previousEnd;
}

/** Ends the replay at a torn tail. Throws CORRUPTION if the position was once durable. */
function stop(
  logs: readonly ReplayedLog[],
  log: LoadedLog,
  found: {
    readonly at: number;
    readonly sequence: number;
    readonly what: string;
    readonly sealedEnd: number | undefined;
    readonly rest: readonly LoadedLog[];
  },
): Replay {
  const { at, sequence, what, sealedEnd, rest } = found;
  if (sealedEnd !== undefined && at < sealedEnd) {
    throw corruptionError(
      { file: log.file, offset: at },
      `${what}, although the manifest lists the log as complete`,
    );
  }
  let end = sequence;
  for (const [position, other] of [log, ...rest].entries()) {
    const from = position === 0 ? at : fileHeaderBytes;
    for (const record of readableRecords(other, from)) {
      if (record.durableSequence > sequence) {
        const proof = `the record at byte ${record.at} of ${other.file} shows that this data was synced`;
        throw corruptionError({ file: log.file, offset: at }, `${what}; ${proof}`);
      }
      end = Math.max(end, record.endSequence);
    }
  }
  const dropped = rest.reduce((sum, other) => sum + other.bytes, lastByte(log) - at);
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
  const found = readFileHeader(log.arena, log.bytes, { magic: logMagic, number: log.number });
  const base = found.kind === "header" ? found.header.firstSequence : 0;
  assert(from % 8 === 0, "a record offset must be a multiple of 8");
  for (let at = Math.max(from, fileHeaderBytes); at < log.bytes; ) {
    const type = log.arena[at + 8];
    if (type !== typeGroup && type !== typeSeal) {
      at += 8;
      continue;
    }
    const record = readRecord(log.arena, at, log.bytes, log.number);
    if (record.kind !== "record") {
      at += 8;
      continue;
    }
    yield { at, durableSequence: record.durableSequence, endSequence: base + record.next };
    at = record.next;
  }
}

/** Excludes trailing zeros, which are preallocated space and not lost data. */
function lastByte(log: LoadedLog): number {
  let end = log.bytes;
  while (end > 0 && log.arena[end - 1] === 0) end -= 1;
  return end;
}
