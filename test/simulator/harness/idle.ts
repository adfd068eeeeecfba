/** Lets days pass without client requests, so that background work runs on its default schedule. */
import { gcDefaults } from "../../../src/core/tombstone-gc/collector.ts";
import type { SimCluster } from "./cluster.ts";

const dayMs = 86_400_000;
/** Long enough for every partition to start and finish a GC round with the default settings. */
export const gcCycleMs = gcDefaults.intervalMs + gcDefaults.restMs + 60_000;

/**
 * Simulates one GC cycle of each day and skips the rest, as if all machines were suspended. The
 * gossip of a whole day would take minutes of CPU time.
 */
export async function idleForDays(cluster: SimCluster, days: number): Promise<void> {
  for (let day = 0; day < days; day++) {
    await cluster.run(gcCycleMs);
    cluster.timeline.now += dayMs - gcCycleMs;
  }
  if (days > 0) await cluster.run(30_000);
}
