/**
 * Flush job: sorts the operations of one memtable and writes them as tables. A memtable's arena
 * has the same bytes as its WAL file, so recovery uses this code to flush WAL files too.
 */

import { readU64 } from "../base/bytes.ts";
import { kindExpiring, kindTombstone } from "../base/cursor.ts";
import type { Disk } from "../env/disk.ts";
import { VersionRetention } from "../iterator/visibility.ts";
import { compareKeys, sortOperations, wordView } from "../memtable/sort-operations.ts";
import { writtenBytes } from "../sstable/table-info.ts";
import type { TableWriter } from "../sstable/writer.ts";
import {
  forEachOperation,
  keyLengthMask,
  keyOffset,
  operationHeaderBytes,
} from "../wal/operation.ts";
import { type FlushJob, type JobResult, toJobOutputs } from "./job.ts";
import { JobOutputs } from "./outputs.ts";

/** A flush yields after this many entries, which is about 0.5 ms of work. */
const entriesPerYield = 1000;
const entriesPerPrefetch = 64;
/** Receives the words that `prefetch` loads, so that the compiler keeps the loads. */
const prefetchSink = new Int32Array(1);
const emptyValue = new Uint8Array(0);

/** Runs a flush, yielding between steps. The caller must sync the directory afterwards. */
export function* flush(disk: Disk, job: FlushJob): Generator<void, JobResult> {
  const retention = new VersionRetention(job.snapshots, job.now);
  const operations = operationOffsets(job.arena, job.end);
  const entriesIn = operations.length;
  yield;
  const offsets = withoutOverwritten(operations, job, retention);
  yield;
  sortOperations(job.arena, offsets);
  yield;
  const tablesMax = 1 + (job.splitKeys?.length ?? 0) + (job.spareNumberCount ?? 0);
  const outputs = new JobOutputs(disk, job, {
    numbers: Array.from({ length: tablesMax }, (_, i) => job.number + i),
    tableBytes: Number.POSITIVE_INFINITY,
    sequences: { min: job.firstSequence, max: job.firstSequence + job.end },
  });
  try {
    yield* writeEntries(outputs, job, offsets, retention);
    const built = toJobOutputs(outputs.finish());
    const entriesOut = built.tables.reduce((sum, table) => sum + table.entries, 0);
    const bytesWritten = writtenBytes(built.tables);
    return { ...built, entriesIn, entriesOut, bytesRead: 0, bytesWritten };
  } catch (error) {
    outputs.abandon();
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

/** Saves sorting the versions that no reader can see. Reuses the memory of `offsets`. */
function withoutOverwritten(
  offsets: Int32Array,
  { arena, end, firstSequence }: FlushJob,
  retention: VersionRetention,
): Int32Array {
  const words = wordView(arena);
  const overwrittenWords = new Uint8Array((end >>> 5) + 1);
  let first = offsets.length;
  for (let i = offsets.length - 1; i >= 0; i--) {
    const at = offsets[i]!;
    const previous = words[at >>> 2]!;
    // Compare the keys, because an operation that was copied from another WAL may have a stale link.
    const hidesPrevious =
      previous !== 0 &&
      previous < at &&
      retention.isSameStripe(firstSequence + previous, firstSequence + at) &&
      compareKeys(arena, words, previous, at) === 0;
    if (hidesPrevious) overwrittenWords[previous >>> 5]! |= 1 << ((previous >>> 2) & 7);
    if ((overwrittenWords[at >>> 5]! & (1 << ((at >>> 2) & 7))) === 0) offsets[--first] = at;
  }
  return offsets.subarray(first);
}

function* writeEntries(
  outputs: JobOutputs,
  job: FlushJob,
  offsets: Int32Array,
  retention: VersionRetention,
): Generator<void> {
  const { arena } = job;
  const words = wordView(arena);
  let writer: TableWriter | undefined;
  for (let i = 0; i < offsets.length; i++) {
    if (i % entriesPerYield === 0) yield;
    if (i % entriesPerPrefetch === 0) prefetch(words, offsets, i);
    const operation = offsets[i]!;
    if (i === 0 || compareKeys(arena, words, offsets[i - 1]!, operation) !== 0) {
      retention.startKey();
      writer = undefined;
    }
    const kindAndKey = words[(operation >>> 2) + 1]!;
    const kind = kindAndKey >>> 24;
    const keyLength = kindAndKey & keyLengthMask;
    const keyAt = keyOffset(operation, kind);
    const expiry = kind === kindExpiring ? readU64(arena, operation + operationHeaderBytes) : 0;
    const sequence = job.firstSequence + operation;
    const action = retention.decide(kind, sequence, expiry, true);
    if (action === "drop") continue;
    writer ??= outputs.writerFor(arena, keyAt, keyLength);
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

/**
 * Loads the first three cache lines of the next operations. In key order they are scattered over the
 * arena. These loads are independent of each other, so the CPU overlaps their cache misses.
 */
function prefetch(words: Int32Array, offsets: Int32Array, from: number): void {
  const end = Math.min(offsets.length, from + entriesPerPrefetch);
  const lastWord = words.length - 1;
  let bits = 0;
  for (let i = from; i < end; i++) {
    const at = offsets[i]! >>> 2;
    bits ^= words[at]! ^ words[Math.min(at + 16, lastWord)]! ^ words[Math.min(at + 32, lastWord)]!;
  }
  prefetchSink[0] = bits;
}
