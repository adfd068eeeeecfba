/**
 * Random simulator runs. The environment variables SEED and SEEDS set the first seed and the number
 * of seeds.
 *
 * All runs share this file, because a new process spends several seconds optimising the simulator.
 */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { sized } from "../support/test-size.ts";
import { parseCorpusEntry, reproCommand } from "./reproduce.ts";
import { runSeed } from "./run.ts";
import type { RunOptions } from "./situation.ts";

const first = Number(process.env["SEED"] ?? 1);
const count = Number(process.env["SEEDS"] ?? sized({ short: 10, long: 300 }));

describe("the guarantees hold in the situation of a seed", () => {
  for (let seed = first; seed < first + count; seed++) test(`seed ${seed}`, () => check({ seed }));
});

describe("a saved run passes", () => {
  const corpus = join(import.meta.dirname, "corpus");
  for (const file of readdirSync(corpus).sort()) {
    const { why, run } = parseCorpusEntry(readFileSync(join(corpus, file), "utf8"));
    test(`${file.replace(".json", "")}: ${why}`, () => check(run));
  }
});

test("a seed gives the same trace twice", async () => {
  const run = { seed: first, seconds: 4, with: ["crash", "join", "http", "drop-bucket"] };
  const [one, other] = [await runSeed(run), await runSeed(run)];
  expect(other.cluster.trace.digest()).toBe(one.cluster.trace.digest());
});

async function check(run: RunOptions): Promise<void> {
  const { violations, report, model } = await runSeed(run);
  expect(violations, `${reproCommand(run)}\n${report}`).toEqual([]);
  expect(model.isFinal).toBe(true);
  expect(model.attempts.some(({ isOk }) => isOk)).toBe(true);
}
