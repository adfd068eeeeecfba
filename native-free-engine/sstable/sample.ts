/** Samples a table's entries by byte position. Reads are asynchronous and bypass the cache. */
import { type EntrySample, samplePositions } from "../base/entry-sample.ts";
import { kindMask } from "./block.ts";
import { BlockColumns } from "./block-columns.ts";
import type { BlockReader } from "./block-reader.ts";

export async function sampleTable(reader: BlockReader): Promise<EntrySample[]> {
  const offsets = reader.blockOffsets;
  const fractionsByBlock = new Map<number, number[]>();
  let at = 0;
  for (const position of samplePositions(offsets[reader.blockCount]!)) {
    while (offsets[at + 1]! <= position) at++;
    const fraction = (position - offsets[at]!) / (offsets[at + 1]! - offsets[at]!);
    fractionsByBlock.set(at, [...(fractionsByBlock.get(at) ?? []), fraction]);
  }
  // Read concurrently. Serial reads take an event-loop turn each, which is slow in a busy process.
  const columns = new BlockColumns();
  const reads = [...fractionsByBlock].map(async ([block, fractions]) => {
    const body = reader.decodeBody(await reader.readRangeAsync(block, block + 1), block);
    const problem = columns.decode(body.bytes, body.at, body.end, 0);
    if (problem !== undefined) throw reader.corruptionError(block, problem);
    return fractions.map((fraction) => entryAtFraction(columns, fraction));
  });
  // If a read fails, wait for the others, so that none keeps the file open after the engine closes.
  await Promise.allSettled(reads);
  return (await Promise.all(reads)).flat();
}

/** Returns the entry at `fraction` (0 to 1) of the way through the bytes of a decoded block. */
function entryAtFraction(columns: BlockColumns, fraction: number): EntrySample {
  const start = columns.prefixAt + columns.prefixLength;
  const position = start + fraction * (columns.end - start);
  let i = 0;
  while (columns.valueAt[i]! + columns.valueLength[i]! < position) i++;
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
