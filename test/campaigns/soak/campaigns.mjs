/**
 * Defines the campaigns (long-running tests) that `npm run campaign -- soak` runs. They use
 * different random seeds from `npm test`.
 */
import { join } from "node:path";
import { readPatches } from "../../mutants/patches.mjs";
import { mainPath } from "../../support/programs.mjs";

const minute = 60_000;
const node = process.execPath;
const vitest = [node, join("node_modules", "vitest", "vitest.mjs"), "run"];
const unit = [...vitest, "--config", "test/vitest.config.ts"];

/**
 * The campaigns that a soak test runs, each as a series of short tasks. Main fields:
 * - `goal`: units of work, such as seeds or kills, to complete in eight hours
 * - `task(seed)`: the command, its expected units, the next seed and a command to reproduce it
 * - `count(output, exitCode)`: the units that a task completed
 */
export const campaigns = [
  {
    name: "sim",
    unit: "seeds",
    goal: 100_000,
    concurrencyMax: 64,
    limitMs: 30 * minute,
    first: 1_000_000,
    task: (seed) => ({
      command: [node, mainPath("simulator"), ...splitArgs(`--seed ${seed} --seeds 100 --jobs 1`)],
      units: 100,
      next: seed + 100,
      repeat: `npm run sim -- --seed ${seed} --seeds 100`,
    }),
    count: (output) => [...output.matchAll(/^seed \d+: ok/gm)].length,
  },
  {
    name: "ring-kill",
    unit: "node kills",
    goal: 20_000,
    concurrencyMax: 64,
    limitMs: 30 * minute,
    first: 1_000_000,
    task: (seed) => ({
      command: [node, mainPath("simulator/kills"), ...splitArgs(`--seed ${seed} --deaths 50`)],
      units: 150,
      next: seed + 1,
      repeat: `npm run campaign -- kills --seed ${seed} --deaths 50`,
    }),
    count: (output) =>
      [...output.matchAll(/: (\d+) deaths of/g)].reduce((sum, [, count]) => sum + Number(count), 0),
  },
  {
    name: "crash",
    unit: "crash states",
    goal: 1_000_000,
    concurrencyMax: 64,
    limitMs: 30 * minute,
    first: 1_000_000,
    // Each task is one round of crash.mjs, which uses up to 1,000 seeds and checks about 20,000
    // crash states.
    task: (seed) => ({
      command: [node, "test/campaigns/crash.mjs", ...splitArgs(`--seed ${seed} --states 1`)],
      units: 20_000,
      next: seed + 1000,
      repeat: `npm run campaign -- crash --seed ${seed} --states 1`,
    }),
    count: (output) => lastNumber(output, /(\d+) states so far/g),
  },
  {
    name: "power-cut",
    needsBuild: true,
    unit: "power cuts",
    goal: 5_000,
    // Run one task at a time, because the kernel serializes file system shutdowns.
    concurrencyMax: 1,
    limitMs: 10 * minute,
    first: 1000,
    task: (seed) => ({
      command: [
        node,
        "test/campaigns/power-cut.mjs",
        ...splitArgs(`--cycles 200 --seconds 90 --seed ${seed}`),
      ],
      units: 200,
      next: seed + 1,
      repeat: `npm run campaign -- power-cut --cycles 200 --seconds 90 --seed ${seed}`,
    }),
    count: (output) => lastNumber(output, /^power-cut: (\d+) cycles/gm),
    skipped: (output) => /^power-cut: skipped: (.*)$/m.exec(output)?.[1],
  },
  {
    name: "kill",
    needsBuild: true,
    unit: "kills",
    goal: 2_000,
    concurrencyMax: 64,
    limitMs: 15 * minute,
    first: 1000,
    task: (seed) => ({
      command: [...unit, "test/engine/kill.system.test.ts"],
      environment: { KILLS: "100", SEED: String(seed), TEST_TIMEOUT_FACTOR: "5" },
      units: 100,
      next: seed + 1,
      repeat: `KILLS=100 TEST_TIMEOUT_FACTOR=5 SEED=${seed} npm run unit -- test/engine/kill.system.test.ts`,
    }),
    count: (_output, code) => (code === 0 ? 100 : 0),
  },
  {
    name: "nemesis",
    needsBuild: true,
    unit: "runs of 120 s",
    goal: 60,
    // Run one task at a time, because a nemesis run uses machine-wide resources such as mounts and
    // network namespaces.
    concurrencyMax: 1,
    limitMs: 15 * minute,
    first: 1000,
    task: (seed) => ({
      command: [node, "test/nemesis/run.mjs", ...splitArgs(`--seed ${seed} --seconds 120`)],
      units: 1,
      next: seed + 1,
      repeat: `npm run campaign -- nemesis --seed ${seed} --seconds 120`,
    }),
    count: (_output, code) => (code === 0 ? 1 : 0),
  },
  {
    name: "fuzz",
    unit: "decoder inputs",
    goal: 200_000_000,
    concurrencyMax: 64,
    limitMs: 20 * minute,
    first: 1000,
    task: (seed) => ({
      command: [node, mainPath("fuzz"), ...splitArgs(`--inputs 2000000 --seed ${seed}`)],
      units: 2_000_000,
      next: seed + 1,
      repeat: `npm run campaign -- fuzz --inputs 2000000 --seed ${seed}`,
    }),
    count: (output) => lastNumber(output, /^fuzz: (\d+) inputs/gm),
  },
  mutantCampaign(),
];

/**
 * Builds the mutation testing campaign. Each mutant runs only once, because its result is
 * deterministic.
 */
function mutantCampaign() {
  const names = readPatches().map(({ name }) => name);
  const batchSize = 4;
  return {
    name: "mutants",
    unit: "mutants killed",
    goal: names.length,
    concurrencyMax: 64,
    limitMs: 45 * minute,
    first: 0,
    task: (from) => {
      const batch = names.slice(from, from + batchSize);
      if (batch.length === 0) return undefined;
      return {
        command: [node, "test/mutants/run.mjs", "--jobs", "1", ...batch],
        units: batch.length,
        next: from + batch.length,
        repeat: `npm run mutants -- ${batch.join(" ")}`,
      };
    },
    count: (output) => lastNumber(output, /^(\d+) of \d+ mutants killed/gm),
  };
}

function splitArgs(text) {
  return text.split(" ");
}

/** Returns the number captured by the last match, or 0. */
function lastNumber(output, pattern) {
  return Number([...output.matchAll(pattern)].at(-1)?.[1] ?? 0);
}
