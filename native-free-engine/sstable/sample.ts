/**
 * Samples a table's entries by byte position. A blob reference counts with the size of its record.
 * Reads are asynchronous and bypass the cache.
 */
import { isBlobReference } from "../base/cursor.ts";
import { type EntrySample, samplePositions } from "../base/entry-sample.ts";
import { readReference } from "../blob/reference.ts";
import { kindMask } from "./block.ts";
import { BlockColumns } from "./block-columns.ts";
import type { BlockReader } from "./block-reader.ts";

/** Places have three decimals, because table properties store them as text. */
const placesPerBlock = 1000;

/**
 * Returns the place of each sample: a block index plus a fraction of that block. `starts` has the
 * bytes before each block, and then the total.
 */
export function samplePlaces(starts: ArrayLike<number>): number[] {
  let block = 0;
  return samplePositions(starts[starts.length - 1]!).map((position) => {
    while (starts[block + 1]! <= position) block++;
    const fraction = (position - starts[block]!) / (starts[block + 1]! - starts[block]!);
    return (block * placesPerBlock + Math.floor(fraction * placesPerBlock)) / placesPerBlock;
  });
}

export async function sampleTable(
  reader: BlockReader,
  places: readonly number[] = samplePlaces(reader.blockOffsets),
): Promise<EntrySample[]> {
  const fractionsByBlock = new Map<number, number[]>();
  for (const place of places) {
    const block = Math.floor(place);
    fractionsByBlock.set(block, [...(fractionsByBlock.get(block) ?? []), place - block]);
  }
  // Read concurrently. Serial reads take an event-loop turn each, which is slow in a busy process.
  const columns = new BlockColumns();
  const reads = [...fractionsByBlock].map(async ([block, fractions]) => {
    const body = reader.decodeBody(await reader.readRangeAsync(block, block + 1), block);
    const problem = columns.decode(body.bytes, body.at, body.end, 0);
    if (problem !== undefined) throw reader.corruptionError(block, problem);
    const ends = entryEnds(columns);
    return fractions.map((fraction) => {
      const position = fraction * ends.at(-1)!;
      return sampleOf(
        columns,
        ends.findIndex((end) => end >= position),
      );
    });
  });
  // If a read fails, wait for the others, so that none keeps the file open after the engine closes.
  await Promise.allSettled(reads);
  return (await Promise.all(reads)).flat();
}

/** For each entry of a decoded block, the bytes of the entries up to and including it. */
function entryEnds(columns: BlockColumns): number[] {
  const start = columns.prefixAt + columns.prefixLength;
  let blobBytes = 0;
  return Array.from({ length: columns.entryCount }, (_, i) => {
    const valueAt = columns.valueAt[i]!;
    if (isBlobReference(columns.kind[i]!))
      blobBytes += readReference(columns.bytes, valueAt).recordBytes;
    return valueAt + columns.valueLength[i]! - start + blobBytes;
  });
}

function sampleOf(columns: BlockColumns, i: number): EntrySample {
  // All versions of a key are in one block, newest first.
  const hasNewerVersion = i > 0 && columns.compare(i - 1, columns, i, 0) === 0;
  return {
    key: columns.key(i),
    kind: columns.kind[i]! & kindMask,
    sequence: columns.sequence[i]!,
    expiry: columns.expiry[i]!,
    newerSequence: hasNewerVersion ? columns.sequence[i - 1] : undefined,
  };
}
