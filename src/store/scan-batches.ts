/** Batched iteration over an engine scan. */
import type { Pair, Scan } from "../../native-free-engine/index.ts";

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
