/**
 * Randomized simulator runs. Every tenth seed runs twice, to check determinism. The environment
 * variables SEED and SEEDS set the first seed and the number of seeds.
 */
import { describe, expect, test } from "vitest";
import { sized } from "../support/test-size.ts";
import { reproCommand } from "./reproduce.ts";
import { runSeed } from "./run.ts";

const first = Number(process.env["SEED"] ?? 1);
const count = Number(process.env["SEEDS"] ?? sized({ short: 5, long: 60 }));

describe("invariants hold under random network, process, disk and membership faults", () => {
  for (let seed = first; seed < first + count; seed++) test(`seed ${seed}`, () => checkSeed(seed));
});

async function checkSeed(seed: number): Promise<void> {
  const { violations, report, history, cluster, clients } = await runSeed({ seed });
  const why = `${reproCommand({ seed })}\n${report}`;
  expect(violations, why).toEqual([]);
  expect(history.filter(({ outcome }) => outcome === "acked").length, why).toBeGreaterThan(20);
  expect(
    clients.some((client) => client.acknowledgedSets > 0),
    why,
  ).toBe(true);
  expect(cluster.monitor.multiKeyBatches.reads, why).toBeGreaterThan(0);
  expect(cluster.monitor.multiKeyBatches.writes, why).toBeGreaterThan(0);
  if (seed % 10 !== 0) return;
  const again = await runSeed({ seed });
  expect(again.cluster.trace.digest(), why).toBe(cluster.trace.digest());
  expect(again.history, why).toEqual(history);
}
