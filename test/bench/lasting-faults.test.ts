import { expect, test } from "vitest";
import { computeFigures, findViolations } from "../../bench/cluster/faults/figures.ts";
import type { CallSample } from "../../bench/cluster/faults/run.ts";
import { planBatches } from "../../bench/cluster/faults/suite.ts";
import { optionsOf } from "./run-bench.ts";

/** A get and a set each second, from 2 s before a fault of 20 s until 5 s after it. */
function figuresOf(changeSet: (second: number) => Partial<CallSample>) {
  const samples = Array.from({ length: 28 }, (_, i) => i - 2).flatMap((second) => {
    const get = { row: "a", name: "get", dueMs: 1000 * second, latencyMs: 10, succeeded: true };
    return [
      get,
      { ...get, name: "set", ...changeSet(second) },
      { ...get, row: "b", succeeded: false },
    ];
  });
  return computeFigures(
    { samples, endMs: 20_000, sendDelayMs: 0, report: { atMs: 3_000, cause: "down" } },
    "a",
  );
}

test("a failed call counts in the period in which it was due", () => {
  const failing = [-2, -1, 4, 5, 6, 19, 20];
  const figures = figuresOf((second) => ({
    succeeded: !failing.includes(second),
    latencyMs: 1_500,
  }));
  expect(figures).toMatchObject({ failedEarly: 2, failedLater: 3, failedAfter: 1 });
});

test("successful reads do not hide a gap in writes, even one that never ends", () => {
  expect(figuresOf((second) => ({ succeeded: second >= 3 })).longestGapMs).toBe(3_010);
  expect(figuresOf((second) => ({ succeeded: second <= 15 })).longestGapMs).toBe(10_000);
});

test("p99.9 covers the calls from 10 s until the fault's end", () => {
  const latencies: Record<number, number> = { 9: 900, 10: 400, 20: 900 };
  const figures = figuresOf((second) => ({ latencyMs: latencies[second] ?? 10 }));
  expect(figures).toMatchObject({ p999Ms: 400, sampleCount: 20 });
});

test.each([
  [{ failedEarly: 9, p999Ms: 350 }, /^$/],
  [{ failedLater: 1 }, /failed after 5000 ms/],
  [{ failedAfter: 1 }, /after the fault's end/],
  [{ p999Ms: 351 }, /301 ms above the control/],
  [{ p999Ms: Number.NaN }, /no latency samples/],
  [{ report: undefined }, /did not name/],
  [{ report: { atMs: 10_001, cause: "down" } }, /did not name/],
])("the violations of %o match %s", (change, expected) => {
  const figures = { ...figuresOf(() => ({})), ...change };
  expect(findViolations(figures, { controlMs: 50, mustBeReported: true }).join()).toMatch(expected);
});

test("a control of each size precedes the selected faults", () => {
  const plan = (flags: string) =>
    planBatches([{ name: "store" }], optionsOf(`cluster faults ${flags}`)).map((batch) =>
      batch.map(({ fault, nodes }) => `${fault.name} ${nodes}`),
    );
  expect(plan("--faults cut-link --parallel 3")).toEqual([
    ["control 3", "control 5", "cut-link 3"],
    ["cut-link 5"],
  ]);
  expect(plan("--nodes 3")).toHaveLength(9);
});
