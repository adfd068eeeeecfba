/** Batched iteration over an engine scan. */
import type { Pair, Scan } from "../../../native-free-engine/index.ts";

/** A batch ends with the value that reaches this total, so it has at most one more record. */
export const batchBytesMax = 1 << 20;

/**
 * Yields batches of up to `size` entries and about `batchBytesMax` of values. The values that a scan
 * omits count too, because the caller may read them. Closes the scan when iteration ends.
 */
export async function* scanBatches(scan: Scan, size: number): AsyncGenerator<Pair[]> {
  try {
    for (;;) {
      const pairs = await scan.nextMany(size, batchBytesMax);
      if (pairs.length === 0) return;
      yield pairs;
    }
  } finally {
    await scan.close();
  }
}

/** Like `scanBatches`, but short ranges share a batch, and so the fsync of a caller that rewrites it. */
export async function* scanRangesInBatches<Range>(
  ranges: readonly Range[],
  open: (range: Range) => Scan,
  size: number,
): AsyncGenerator<Pair[]> {
  let batch: Pair[] = [];
  let bytes = 0;
  for (const range of ranges) {
    const scan = open(range);
    try {
      for (;;) {
        const pairs = await scan.nextMany(size - batch.length, batchBytesMax - bytes);
        if (pairs.length === 0) break;
        batch.push(...pairs);
        for (const [, value] of pairs) bytes += value.length;
        if (batch.length < size && bytes < batchBytesMax) continue;
        yield batch;
        [batch, bytes] = [[], 0];
      }
    } finally {
      await scan.close();
    }
  }
  if (batch.length > 0) yield batch;
}
