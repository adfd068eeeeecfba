/**
 * `npm run campaign -- sweep [SEED]` corrupts the files of one node in a three-node cluster and
 * checks the replies of all nodes. Each block is corrupted in three ways. See
 * test/simulator/scenarios/sweep.system.test.ts.
 */
import { spawnSync } from "node:child_process";
import { join } from "node:path";

const vitest = join("node_modules", "vitest", "vitest.mjs");
const args = [
  vitest,
  "run",
  "--config",
  "test/vitest.config.ts",
  "test/simulator/scenarios/sweep.system.test.ts",
];
// The full sweep may take an hour, which is 120 test timeouts.
const env = {
  ...process.env,
  SWEEP: "all",
  SEED: process.argv[2] ?? "1",
  TEST_TIMEOUT_FACTOR: "120",
};
process.exitCode = spawnSync(process.execPath, args, { env, stdio: "inherit" }).status ?? 1;
