import { expect, test } from "vitest";
import { coversAll, planOf, type SnapshotReports } from "../../../src/core/snapshots/plan.ts";

const settled = [{ owners: [1, 2, 3], pending: [] }];

/** Takes the GC round of nodes 1, 2 and so on, or null for an incomplete replica. */
function reportsOf(...rounds: (number | null)[]): SnapshotReports {
  return new Map(rounds.map((round, at) => [at + 1, { id: 1, handle: at, rounds: [round] }]));
}

test("a snapshot needs a majority of complete replicas", () => {
  expect(coversAll(settled, reportsOf(0, 0))).toBe(true);
  expect(coversAll(settled, reportsOf(0, null, null))).toBe(false);
  expect(coversAll(settled, reportsOf(null, null, null))).toBe(false);
});

test("an owner in an earlier GC round is no source", () => {
  expect(planOf(settled, reportsOf(4, 5, 5), 0).sources.map(({ node }) => node)).toEqual([2, 3]);
  expect(coversAll(settled, reportsOf(4, 5))).toBe(false);
});

test("during a move, a majority of the pending owners must take part", () => {
  const moving = [{ owners: [1, 2, 3], pending: [[3, 4, 5]] }];
  expect(coversAll(moving, reportsOf(0, 0, 0))).toBe(false);
  expect(coversAll(moving, reportsOf(0, 0, 0, null))).toBe(true);
});
