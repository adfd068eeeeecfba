/**
 * Randomized simulator runs. Every tenth seed runs twice, to check determinism. The environment
 * variables SEED and SEEDS set the first seed and the number of seeds.
 *
 * All runs share this file, because a new process spends several seconds optimising the simulator.
 */
import { spawnSync } from "node:child_process";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { sized } from "../support/test-size.ts";
import { leanSeconds } from "./consistent/lean-run.ts";
import { parseCorpusEntry, reproCommand } from "./reproduce.ts";
import { runSeed } from "./run.ts";

const first = Number(process.env["SEED"] ?? 1);
const count = Number(process.env["SEEDS"] ?? sized({ short: 3, long: 60 }));

describe("invariants hold under random network, process, disk and membership faults", () => {
  for (let seed = first; seed < first + count; seed++) test(`seed ${seed}`, () => checkSeed(seed));
});

describe("consistent keys are linearizable under frequent faults", () => {
  for (let seed = first; seed < first + count; seed++)
    test(`seed ${seed}`, async () => {
      const run = { seed, seconds: leanSeconds, consistent: true };
      const { violations, report, consistentHistories } = await runSeed(run);
      expect(violations, `${reproCommand(run)}\n${report}`).toEqual([]);
      expect(consistentHistories.flat().length).toBeGreaterThan(50);
    });
});

describe("a saved run passes", () => {
  const corpus = join(import.meta.dirname, "corpus");
  for (const file of readdirSync(corpus).sort()) {
    const { why, run } = parseCorpusEntry(readFileSync(join(corpus, file), "utf8"));
    test(`${file.replace(".json", "")}: ${why}`, async () => {
      const { violations, report } = await runSeed(run);
      expect(violations, `${reproCommand(run)}\n${report}`).toEqual([]);
    });
  }
});

test("a process without optimisation gives the same trace", async () => {
  const run = {
    ...sized({ short: { seed: 4, seconds: 2 }, long: { seed: 3, seconds: 4 } }),
    clients: 3,
  };
  const { cluster, violations } = await runSeed(run);
  const words = Object.entries(run).flatMap(([name, value]) => [`--${name}`, String(value)]);
  const args = ["test/campaigns/sim.mjs", "--v8=--no-opt", ...words];
  const { stdout, stderr } = spawnSync(process.execPath, args, { encoding: "utf8" });
  expect(violations).toEqual([]);
  expect(stdout, stderr).toContain(`trace ${cluster.trace.digest()}`);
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
