/**
 * Compaction job: merges sorted runs of tables into new tables. Keeps only the versions that a
 * reader can still see (iterator/visibility.ts). The caller adds the new tables to the manifest. If
 * the process crashes first, recovery deletes the new tables.
 */
import { compareBytes } from "../base/bytes.ts";
import { isBlobReference, kindTombstone, kindValue } from "../base/cursor.ts";
import { tableName } from "../base/file-names.ts";
import { keyBytesMax } from "../base/limits.ts";
import { readReference } from "../blob/reference.ts";
import type { Disk } from "../env/disk.ts";
import { corruptionError, type EngineError } from "../errors.ts";
import { VersionRetention } from "../iterator/visibility.ts";
import { type KeyBounds, totalTableBytes } from "../manifest/version.ts";
import { kindMask } from "../sstable/block.ts";
import { writtenBytes } from "../sstable/table-info.ts";
import type { TableWriter } from "../sstable/writer.ts";
import { RelocatedValues } from "./blob-relocation.ts";
import { CompactionInputs } from "./inputs.ts";
import { type CompactionJob, type JobResult, type KeyRange, toJobOutputs } from "./job.ts";
import { JobOutputs } from "./outputs.ts";
import { totalMergeBytes } from "./split-keys.ts";

const entriesPerYield = 1000;
/** A job also yields after it has relocated this many bytes of values. */
const relocatedBytesPerYield = 256 << 10;
const emptyValue = new Uint8Array(0);
/** Margin added to the target size of output tables, to avoid a tiny extra table at the end. */
const tableSizeTolerance = 1 / 16;

/** Runs a compaction, yielding between steps. The caller must sync the directory afterwards. */
export function* compact(disk: Disk, job: CompactionJob): Generator<void, JobResult> {
  const inputs = new CompactionInputs(disk, job);
  const outputs = createOutputs(disk, job);
  const relocated = new RelocatedValues(disk, job);
  try {
    const counts = yield* mergeAll(job, inputs, outputs, relocated);
    const built = toJobOutputs(outputs.finish());
    const bytesRead = Math.round(totalTableBytes(job.runs.flat()) / (job.part?.count ?? 1));
    return { ...built, ...counts, bytesRead, bytesWritten: writtenBytes(built.tables) };
  } catch (error) {
    outputs.abandon();
    throw error;
  } finally {
    inputs.close();
    relocated.close();
  }
}

function* mergeAll(
  job: CompactionJob,
  inputs: CompactionInputs,
  outputs: JobOutputs,
  relocated: RelocatedValues,
): Generator<void, Pick<JobResult, "entriesIn" | "entriesOut" | "droppedBlobFiles">> {
  const merge = inputs.startMerge();
  const { buffers } = inputs;
  const retention = new VersionRetention(job.snapshots, job.now);
  const deeper = new DeeperLevelRanges(job.deeper);
  let key = new Uint8Array(keyBytesMax);
  let previous = new Uint8Array(keyBytesMax);
  let previousLength = -1;
  let entriesIn = 0;
  let entriesOut = 0;
  let blocks = 0;
  let writer: TableWriter | undefined;
  let relocatedBytes = 0;
  const { watchedRanges = [] } = job;
  const droppedBlobFiles = new Set<number>();
  for (; !merge.isAtEnd; merge.next()) {
    if (entriesIn++ % entriesPerYield === 0 || relocatedBytes >= relocatedBytesPerYield) {
      relocatedBytes = 0;
      yield;
    }
    const { columns, entryIndex } = merge;
    const length = columns.copyKey(entryIndex, key);
    // The first key always counts as new, even if it is empty.
    const order =
      previousLength === -1 ? 1 : compareBytes(key, 0, length, previous, 0, previousLength);
    if (order < 0) throw corruptInputError(job, "entries are out of order");
    if (order > 0) {
      retention.startKey();
      writer = undefined;
    }
    const storedKind = columns.kind[entryIndex]!;
    const kind = storedKind & kindMask;
    const sequence = columns.sequence[entryIndex]!;
    // Check deeper levels only for tombstones and expiring values; other entries do not need it.
    const mayExistDeeper = kind !== kindValue && deeper.mayContain(key, length);
    const action = retention.decide(kind, sequence, columns.expiry[entryIndex]!, mayExistDeeper);
    if (action !== "keep" && isBlobReference(storedKind) && isInAny(watchedRanges, key, length))
      droppedBlobFiles.add(readReference(columns.bytes, columns.valueAt[entryIndex]!).number);
    if (action !== "drop") {
      entriesOut += 1;
      writer ??= outputs.writerFor(key, 0, length);
      const outSequence = retention.storedSequence(sequence);
      if (action === "tombstone") {
        writer.add(key, 0, length, emptyValue, 0, 0, kindTombstone, outSequence, 0);
      } else {
        const valueAt = columns.valueAt[entryIndex]!;
        const valueLength = columns.valueLength[entryIndex]!;
        const expiry = columns.expiry[entryIndex]!;
        const { bytes } = columns;
        const reference = isBlobReference(storedKind) ? readReference(bytes, valueAt) : undefined;
        if (reference === undefined || !relocated.includes(reference)) {
          writer.add(key, 0, length, bytes, valueAt, valueLength, storedKind, outSequence, expiry);
        } else {
          const read = relocated.read(reference);
          // A value that stays in the table must not change until its block is written.
          const value = writer.separates(read.length) ? read : read.slice();
          writer.add(key, 0, length, value, 0, value.length, kind, outSequence, expiry);
          relocatedBytes += value.length;
        }
      }
      // The writer points into the input buffers until it finishes an output block. Recycle
      // consumed input buffers only after a block has been written.
      if (outputs.blockCount !== blocks) {
        blocks = outputs.blockCount;
        buffers.recycleRetired();
      }
    }
    const spare = previous;
    previous = key;
    previousLength = length;
    key = spare;
  }
  if (job.part === undefined) checkEntryCount(job, entriesIn);
  return { entriesIn, entriesOut, droppedBlobFiles: [...droppedBlobFiles] };
}

/** Throws CORRUPTION unless the job read as many entries (`entriesIn`) as its inputs contain. */
export function checkEntryCount(job: CompactionJob, entriesIn: number): void {
  const expected = job.runs.flat().reduce((sum, table) => sum + table.entries, 0);
  if (entriesIn === expected) return;
  throw corruptInputError(job, `wrong entry count (read ${entriesIn}, expected ${expected})`);
}

/** Error for corruption that cannot be attributed to a single input table. */
function corruptInputError(job: CompactionJob, problem: string): EngineError {
  const tables = job.runs.flat().map(({ number }) => tableName(number));
  const place = { file: job.directory, tables };
  return corruptionError(place, `${problem} in one of ${tables.join(", ")}`);
}

function createOutputs(disk: Disk, job: CompactionJob): JobOutputs {
  const inputs = job.runs.flat();
  const inputBytes = totalMergeBytes(inputs) / (job.part?.count ?? 1);
  return new JobOutputs(disk, job, {
    numbers: job.numbers,
    tableBytes: balancedTableBytes(inputBytes, job.tableBytes),
    sequences: {
      min: Math.min(...inputs.map((table) => table.minSequence)),
      max: Math.max(...inputs.map((table) => table.maxSequence)),
    },
  });
}

/**
 * Returns a table size that splits `bytes` evenly. Splitting at exactly `tableBytes` can leave a
 * tiny last table, which costs as much to compact into the next level as a full one.
 */
function balancedTableBytes(bytes: number, tableBytes: number): number {
  const tables = Math.max(1, Math.round(bytes / tableBytes));
  return Math.max(tableBytes, (bytes / tables) * (1 + tableSizeTolerance));
}

/** Tests whether a key may exist below the output level. Query keys in ascending order. */
class DeeperLevelRanges {
  readonly #ranges: readonly KeyRange[];
  #rangeIndex = 0;

  constructor(ranges: readonly KeyRange[]) {
    this.#ranges = ranges;
  }

  mayContain(key: Uint8Array, length: number): boolean {
    let range = this.#ranges[this.#rangeIndex];
    while (range !== undefined && compareBound(range.largest, key, length) < 0) {
      range = this.#ranges[++this.#rangeIndex];
    }
    return range !== undefined && compareBound(range.smallest, key, length) <= 0;
  }
}

function isInAny(ranges: readonly KeyBounds[], key: Uint8Array, length: number): boolean {
  for (const { smallest, largest } of ranges) {
    if (smallest !== undefined && compareBound(smallest, key, length) > 0) continue;
    if (largest === undefined || compareBound(largest, key, length) >= 0) return true;
  }
  return false;
}

function compareBound(bound: Uint8Array, key: Uint8Array, length: number): number {
  return compareBytes(bound, 0, bound.length, key, 0, length);
}
