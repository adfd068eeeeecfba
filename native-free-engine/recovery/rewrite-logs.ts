/**
 * Writes replayed WAL data to disk again before the engine accepts writes. If the previous process
 * was killed while the disk was failing, the data may exist only in the page cache. The newest WAL
 * files, up to the size of a memtable, are copied into a new WAL, because copying takes half as
 * long as flushing. Older WAL files are flushed to tables.
 */
import { assert } from "../base/assert.ts";
import { blobName, logName, tableName } from "../base/file-names.ts";
import type { JobResult } from "../compaction/job.ts";
import type { Workers } from "../compaction/workers.ts";
import { type Clock, discardTime } from "../env/clock.ts";
import { type Disk, tryRemove } from "../env/disk.ts";
import { retryWhileBusy } from "../env/retries.ts";
import { EngineError } from "../errors.ts";
import { applyEdit, type ManifestState, type Version } from "../manifest/version.ts";
import { Memtable, memtableOverheadBytes, type Segment } from "../memtable/memtable.ts";
import { type EngineSettings, tableFormatFor } from "../options.ts";
import type { CloneableMetadata, MetadataByTable } from "../sstable/metadata.ts";
import { forEachOperation, nextRecordOffset } from "../wal/operation.ts";
import { fileHeaderBytes, recordHeaderBytes, recordTypeGroup } from "../wal/record.ts";
import type { ReplayedLog, ReplayResult } from "../wal/replay.ts";
import { WalWriter } from "../wal/writer.ts";

export interface LogRewriteDeps {
  readonly disk: Disk;
  readonly directory: string;
  readonly settings: EngineSettings;
  readonly clock: Clock;
  readonly workers: Workers;
}

export interface LogRewriteResult {
  readonly version: Version;
  readonly metadataByTable: MetadataByTable;
  /** The new memtable and WAL file. Undefined if no records were copied. */
  readonly activeSegment: Segment | undefined;
  /** Names of the files that failed flushes may have left. */
  readonly abandonedFiles: readonly string[];
}

export async function rewriteLogs(
  deps: LogRewriteDeps,
  state: ManifestState,
  replay: ReplayResult,
  allocateFileNumber: () => number,
): Promise<LogRewriteResult> {
  const logs = replay.logs.filter(({ operations }) => operations > 0);
  const kept = newestLogsThatFit(logs, deps.settings.memtableBytes);
  const metadataByTable = new Map<number, CloneableMetadata>();
  const abandonedFiles: string[] = [];
  let version = state.version;
  for (const log of logs.slice(0, logs.length - kept.length)) {
    const result = await retryWhileBusy(deps.clock, () => {
      const number = allocateFileNumber();
      return flushLog(deps, state, log, number).catch((error: unknown) => {
        abandonedFiles.push(tableName(number), blobName(number));
        throw error;
      });
    });
    for (const [number, metadata] of result.metadataByTable) metadataByTable.set(number, metadata);
    const added = result.tables.map((table) => ({ level: 0, table }));
    version = applyEdit(version, { added, removed: [] });
  }
  if (kept.length === 0)
    return { version, metadataByTable, abandonedFiles, activeSegment: undefined };
  const bytes = totalLogBytes(kept);
  const activeSegment = newSegment(deps, allocateFileNumber(), state, replay.nextSequence, bytes);
  try {
    await retryWhileBusy(deps.clock, () => activeSegment.log.create());
    await copyRecords(activeSegment, kept, state.lastSequence);
  } catch (error) {
    discardSegment(deps, activeSegment);
    // Throw the underlying I/O error: the LOG_FAILED message applies only to an open database.
    throw error instanceof EngineError && error.cause !== undefined ? error.cause : error;
  }
  return { version, metadataByTable, abandonedFiles, activeSegment };
}

/**
 * Deletes the new WAL file after a failed open, so that repeated attempts leave no files behind.
 */
export function discardSegment({ disk, directory }: LogRewriteDeps, { log }: Segment): void {
  log.close();
  tryRemove(disk, `${directory}/${log.name}`);
}

function newestLogsThatFit(logs: readonly ReplayedLog[], memtableBytes: number): ReplayedLog[] {
  let bytes = memtableOverheadBytes;
  let first = logs.length;
  while (first > 0 && bytes + logs[first - 1]!.end <= memtableBytes) {
    first -= 1;
    bytes += logs[first]!.end;
  }
  return logs.slice(first);
}

/**
 * Copies the records of `logs` into a new memtable and WAL, and syncs the WAL. Each new record
 * states that all writes below `durableSequence` are synced. That range must not include `logs`,
 * which may be unsynced: if another crash lost them, recovery would wrongly report corruption.
 */
async function copyRecords(
  segment: Segment,
  logs: readonly ReplayedLog[],
  durableSequence: number,
): Promise<void> {
  const { memtable, log } = segment;
  assert(memtable.ensureCapacity(totalLogBytes(logs)), "the WAL files must fit in the memtable");
  for (const { arena, end } of logs) {
    for (let from = fileHeaderBytes; from < end; from = nextRecordOffset(arena, from)) {
      if (arena[from + 8] !== recordTypeGroup) continue;
      const next = nextRecordOffset(arena, from);
      const payloadAt = from + recordHeaderBytes;
      const at = memtable.beginRecord();
      const shift = memtable.copyOperations(arena, payloadAt, next) - payloadAt;
      let operations = 0;
      const index = (operation: number): void => {
        memtable.reindex(operation + shift);
        operations += 1;
      };
      forEachOperation(arena, next, index, from);
      memtable.finishRecord(at, recordTypeGroup, operations, durableSequence);
    }
  }
  await log.write(memtable.arena, memtable.end);
  await log.sync();
}

function totalLogBytes(logs: readonly ReplayedLog[]): number {
  return logs.reduce((sum, { end }) => sum + end, 0);
}

async function flushLog(
  deps: LogRewriteDeps,
  state: ManifestState,
  log: ReplayedLog,
  number: number,
): Promise<JobResult> {
  const { directory, settings, clock, workers } = deps;
  return workers.run({
    kind: "flush",
    directory,
    format: tableFormatFor(settings, { hashSeed: state.hashSeed, level: 0, databaseBytes: 0 }),
    snapshots: [],
    now: discardTime(clock),
    number,
    arena: log.arena,
    end: log.end,
    firstSequence: log.firstSequence,
  });
}

/** Creates the first memtable and WAL writer after an open. `bytes` is the expected data size. */
export function newSegment(
  deps: LogRewriteDeps,
  logNumber: number,
  { hashSeed }: { readonly hashSeed: number },
  sequence: number,
  bytes = 0,
): Segment {
  const { disk, directory, settings } = deps;
  const memtable = new Memtable({
    logNumber,
    firstSequence: alignedSequence(sequence),
    previous: { number: 0, end: 0 },
    hashSeed,
    bytesMax: settings.memtableBytes,
    allocatesFullSize: 4 * bytes > settings.memtableBytes,
  });
  return { memtable, log: new WalWriter(disk, directory, logName(logNumber)) };
}

/** Rounds a sequence number up to a multiple of 8, to match the alignment of WAL records. */
export function alignedSequence(sequence: number): number {
  return Math.ceil(sequence / 8) * 8;
}
