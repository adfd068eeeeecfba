/** Batched iteration over an engine scan. */
import type { Pair, Scan } from "../../native-free-engine/index.ts";

/** Yields batches of up to `size` entries. Closes the scan when iteration ends. */
export async function* scanBatches(scan: Scan, size: number): AsyncGenerator<Pair[]> {
  try {
    for (;;) {
      const pairs = await scan.nextMany(size);
      yield pairs;
      if (pairs.length < size) return;
    }
  } finally {
    await scan.close();
  }
}
