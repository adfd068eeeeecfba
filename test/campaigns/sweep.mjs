/**
 * `npm run sweep [-- SEED]` corrupts every block of every file of one node in three ways and checks
 * the replies of all three nodes. See test/simulator/sweep.test.ts.
 */
import { spawnSync } from "node:child_process";
import { join } from "node:path";

const vitest = join("node_modules", "vitest", "vitest.mjs");
const args = [vitest, "run", "--config", "test/vitest.config.ts", "test/simulator/sweep.test.ts"];
const env = { ...process.env, SWEEP: "all", SEED: process.argv[2] ?? "1" };
process.exitCode = spawnSync(process.execPath, args, { env, stdio: "inherit" }).status ?? 1;
