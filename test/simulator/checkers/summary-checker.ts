/** Checks that the summary of a clean stop gives the same trees and counts as a scan of the data. */
import type { StoreOutcome, StoreWork } from "../../../src/core/events.ts";
import { Store } from "../../../src/store/store.ts";
import { abandon } from "../../support/leaks.ts";
import type { MemoryDisk } from "../../support/memory-disk/disk.ts";
import { EngineClock } from "../harness/clocks.ts";
import type { SimCluster } from "../harness/cluster.ts";
import { databaseDirectory, openDatabase } from "../harness/host.ts";

const summaryPath = `${databaseDirectory}/SUMMARY`;
const timeoutMs = 30_000;

/** Returns false if the stopped node has no summary, or its data is damaged. Throws on a mismatch. */
export async function checkSummary(cluster: SimCluster, node: number): Promise<boolean> {
  const disk = cluster.diskOf(node);
  if (!disk.existsSync(summaryPath)) return false;
  const withoutSummary = disk.crash({ survival: 1 });
  withoutSummary.removeSync(summaryPath);
  // Both stores need the same wall-clock time, because it decides which values have expired.
  const now = Math.floor(cluster.clockOf(node).wall());
  let states: (string | undefined)[] | undefined;
  const reads = [disk.crash({ survival: 1 }), withoutSummary].map((copy) =>
    readDerivedState(cluster, node, copy, now).catch(() => undefined),
  );
  void Promise.all(reads).then((results) => {
    states = results;
  });
  await cluster.runUntil(() => states !== undefined, timeoutMs);
  const [loaded, scanned] = states ?? [];
  if (loaded === undefined || scanned === undefined) return false;
  if (loaded === scanned) return true;
  throw new Error(`the summary of node ${node} differs from its data:\n${loaded}\n${scanned}`);
}

async function readDerivedState(cluster: SimCluster, node: number, disk: MemoryDisk, now: number) {
  const engineClock = new EngineClock(cluster.timeline, cluster.clockOf(node));
  const engine = abandon(await openDatabase(disk, engineClock));
  const partitions = cluster.ring.owners.length;
  let isDamaged = false;
  const store = await Store.open({
    engine,
    partitions,
    newActor: () => "0".repeat(16),
    clock: { now: () => now, elapsed: () => engineClock.elapsed() },
    sleep: (ms) => engineClock.sleep(ms),
    onDamage: () => {
      isDamaged = true;
    },
  });
  const run = (work: StoreWork) => new Promise<StoreOutcome>((done) => store.run(work, done));
  await store.ready();
  const state: unknown[] = [await run({ kind: "count-hints" })];
  for (let partition = 0; partition < partitions && !isDamaged; partition++) {
    const work = { kind: "tree", partition, level: "root", parents: [] } as const;
    let outcome = await run(work);
    // Wait for a resumed sweep.
    for (; outcome.kind === "tree" && !outcome.ready; outcome = await run(work))
      await engineClock.sleep(10);
    state.push(outcome);
  }
  const gc = await run({ kind: "read-gc-states" });
  for (const { partition, reapable, tombstones } of gc.kind === "rounds" ? gc.rounds : [])
    if (reapable > 0) state.push([partition, reapable, tombstones]);
  engineClock.isStopped = true;
  return isDamaged ? undefined : JSON.stringify(state);
}
