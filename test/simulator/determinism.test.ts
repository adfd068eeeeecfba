/** A seed produces the same run in any process, with or without JIT optimisation. */
import { spawnSync } from "node:child_process";
import { expect, test } from "vitest";
import { sized } from "../support/test-size.ts";
import { runSeed } from "./run.ts";

const run = { seed: 3, seconds: sized({ short: 2, long: 4 }), clients: 3 };

test("a process without optimisation gives the same trace", { timeout: 300_000 }, async () => {
  const { cluster, violations } = await runSeed(run);
  const words = Object.entries(run).flatMap(([name, value]) => [`--${name}`, String(value)]);
  const args = ["test/campaigns/sim.mjs", "--v8=--no-opt", ...words];
  const { stdout, stderr } = spawnSync(process.execPath, args, { encoding: "utf8" });
  expect(violations).toEqual([]);
  expect(stdout, stderr).toContain(`trace ${cluster.trace.digest()}`);
});
