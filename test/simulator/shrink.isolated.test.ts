/** Minimization of failing runs. */
import { expect, test } from "vitest";
import { reproCommand } from "./reproduce.ts";
import { shrink, type Trial } from "./shrink.ts";
import type { RunOptions } from "./situation.ts";

const situation = { faults: ["crash", "cut"], changes: [], operations: ["get"], seconds: 20 };
const all = Array.from({ length: 40 }, (_, i) => `${i % 2 === 0 ? "crash" : "cut"} ${i}`);

/**
 * Returns a fake simulator. A run fails if it injects all faults in `needed` and has at least
 * `nodesMin` nodes.
 */
function failsWith(needed: readonly string[], nodesMin: number) {
  return async (options: RunOptions): Promise<Trial> => {
    const { script = all, without = [], nodes = 5 } = options;
    const injected = script.filter((name) => !without.includes(name.replace(/ \d+$/, "")));
    const isBroken = needed.every((name) => injected.includes(name)) && nodes >= nodesMin;
    return {
      situation,
      injected,
      violations: isBroken ? [`b: y.${injected.length} was acknowledged but lost`] : [],
    };
  };
}

test("shrinking removes unneeded fault kinds, operations, nodes, clients, time and faults", async () => {
  const run = failsWith(["crash 4", "crash 30"], 4);
  const shrunk = await shrink({ seed: 7, seconds: 20 }, { run, runsMax: 200 });
  expect(shrunk?.options).toEqual({
    seed: 7,
    seconds: 2,
    nodes: 4,
    clients: 1,
    script: ["crash 4", "crash 30"],
    without: ["cut", "get"],
  });
  expect(shrunk?.violations).toHaveLength(1);
});

test("shrinking keeps faults that fail only in combination", async () => {
  const needed = ["cut 1", "crash 16", "cut 39"];
  const shrunk = await shrink({ seed: 7 }, { run: failsWith(needed, 1), runsMax: 500 });
  expect(shrunk?.options.script).toEqual(needed);
});

test("shrinking ignores different failures and passing runs", async () => {
  const run = async ({ nodes = 5 }: RunOptions): Promise<Trial> => ({
    situation,
    injected: [],
    violations: [nodes === 5 ? "a: x.1 was read and never written" : "the ring did not stabilize"],
  });
  const shrunk = await shrink({ seed: 1 }, { run, runsMax: 50 });
  expect(shrunk?.options.nodes).toBeUndefined();
  const passing = async (): Promise<Trial> => ({ situation, injected: [], violations: [] });
  expect(await shrink({ seed: 1 }, { run: passing, runsMax: 50 })).toBeUndefined();
});

test("shrinking stops after runsMax runs", async () => {
  const shrunk = await shrink({ seed: 7 }, { run: failsWith(["cut 1"], 1), runsMax: 9 });
  expect(shrunk?.runs).toBe(9);
});

test("a run formats as a command", () => {
  const run = { seed: 7, seconds: 5, nodes: 4, without: ["cut"], script: ["crash 3", "join 1"] };
  expect(reproCommand(run)).toBe(
    'npm run sim -- --seed 7 --seconds 5 --nodes 4 --without cut --script "crash 3,join 1"',
  );
});
