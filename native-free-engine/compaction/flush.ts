/**
 * Flush job: sorts the operations of one memtable and writes them as a table. A memtable's arena
 * has the same bytes as its WAL file, so recovery uses this code to flush WAL files too.
 */
import { readU64 } from "../base/bytes.ts";
import { kindExpiring, kindTombstone } from "../base/cursor.ts";
import { tablePath } from "../base/file-names.ts";
import type { Disk } from "../env/disk.ts";
import { VersionRetention } from "../iterator/visibility.ts";
import { compareKeys, sortOperations, wordView } from "../memtable/sort-operations.ts";
import { TableWriter } from "../sstable/writer.ts";
import {
  forEachOperation,
  keyLengthMask,
  keyOffset,
  operationHeaderBytes,
} from "../wal/operation.ts";
import { type FlushJob, type JobResult, toJobOutputs } from "./job.ts";

/** A flush yields after this many entries, which is about 0.5 ms of work. */
const entriesPerYield = 1000;
const emptyValue = new Uint8Array(0);

/** Runs a flush, yielding between steps. The caller must sync the directory afterwards. */
export function* flush(disk: Disk, job: FlushJob): Generator<void, JobResult> {
  const { arena } = job;
  const offsets = operationOffsets(arena, job.end);
  const entriesIn = offsets.length;
  yield;
  sortOperations(arena, offsets);
  yield;
  const path = tablePath(job.directory, job.number);
  const writer = new TableWriter({ disk, path, number: job.number, format: job.format });
  try {
    yield* writeEntries(writer, job, offsets);
    if (writer.entryCount === 0) {
      writer.abandon();
      return { ...toJobOutputs([]), entriesIn, entriesOut: 0, bytesRead: 0, bytesWritten: 0 };
    }
    const entriesOut = writer.entryCount;
    const built = writer.finish({ min: job.firstSequence, max: job.firstSequence + job.end });
    const bytesWritten = built.info.bytes;
    return { ...toJobOutputs([built]), entriesIn, entriesOut, bytesRead: 0, bytesWritten };
  } catch (error) {
    writer.abandon();
    throw error;
  }
}

function operationOffsets(arena: Uint8Array, end: number): Int32Array {
  let count = 0;
  forEachOperation(arena, end, () => count++);
  const offsets = new Int32Array(count);
  let next = 0;
  forEachOperation(arena, end, (at) => {
    offsets[next++] = at;
  });
  return offsets;
}

function* writeEntries(writer: TableWriter, job: FlushJob, offsets: Int32Array): Generator<void> {
  const { arena } = job;
  const words = wordView(arena);
  const retention = new VersionRetention(job.snapshots, job.now);
  for (let i = 0; i < offsets.length; i++) {
    if (i % entriesPerYield === 0) yield;
    const operation = offsets[i]!;
    if (i === 0 || compareKeys(arena, words, offsets[i - 1]!, operation) !== 0) {
      retention.startKey();
    }
    const kindAndKey = words[(operation >>> 2) + 1]!;
    const kind = kindAndKey >>> 24;
    const keyLength = kindAndKey & keyLengthMask;
    const keyAt = keyOffset(operation, kind);
    const expiry = kind === kindExpiring ? readU64(arena, operation + operationHeaderBytes) : 0;
    const sequence = job.firstSequence + operation;
    const action = retention.decide(kind, sequence, expiry, true);
    if (action === "drop") continue;
    const storedSequence = retention.storedSequence(sequence);
    if (action === "tombstone") {
      writer.add(arena, keyAt, keyLength, emptyValue, 0, 0, kindTombstone, storedSequence, 0);
      continue;
    }
    const valueAt = keyAt + keyLength;
    const valueLength = words[(operation >>> 2) + 2]!;
    writer.add(arena, keyAt, keyLength, arena, valueAt, valueLength, kind, storedSequence, expiry);
  }
}
