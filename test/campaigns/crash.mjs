/**
 * `npm run campaign -- crash --states N [--seed S]` repeats the tests in test/crash with new seeds
 * until they have checked N crash states. Stops at the first failure and prints its seed.
 */
import { spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";

const { values } = parseArgs({
  options: {
    states: { type: "string", default: "100000" },
    seed: { type: "string", default: "1000" },
  },
});
const targetStates = Number(values.states);
const scratch = mkdtempSync(join(tmpdir(), "everwrite-crash-"));
const countFile = join(scratch, "tally");
/**
 * Distance between the first seeds of consecutive rounds. A round uses fewer seeds than this, so no
 * seed runs twice.
 */
const seedsPerRound = 1000;

let seed = Number(values.seed);
let states = 0;
let failed = false;
while (states < targetStates && !failed) {
  const vitest = join("node_modules", "vitest", "vitest.mjs");
  const args = [vitest, "run", "--config", "test/vitest.config.ts", "test/crash/"];
  const env = { ...process.env, TEST_LONG: "1", CRASH_SEED: String(seed), CRASH_TALLY: countFile };
  const { status } = spawnSync(process.execPath, args, { env, stdio: "inherit" });
  failed = status !== 0;
  states = readStateCount();
  process.stdout.write(`seed ${seed}: ${failed ? "FAILED" : "ok"}, ${states} states so far\n`);
  if (failed)
    process.stdout.write(`repeat with: npm run campaign -- crash --seed ${seed} --states 1\n`);
  seed += seedsPerRound;
}
rmSync(scratch, { recursive: true, force: true });
process.exitCode = failed ? 1 : 0;

function readStateCount() {
  try {
    const lines = readFileSync(countFile, "utf8").trim().split("\n");
    return lines.reduce((sum, line) => sum + Number(line), 0);
  } catch {
    return 0;
  }
}
