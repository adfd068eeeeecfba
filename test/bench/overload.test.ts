import { expect, test } from "vitest";
import { parseFailure, rowOf } from "../../bench/cluster/overload/clients.ts";
import { findMisses, loadFigures } from "../../bench/cluster/overload/figures.ts";
import { selectCases } from "../../bench/cluster/overload/options.ts";
import { OutcomeCounter, readDuring } from "../../bench/cluster/overload/outcomes.ts";
import { optionsOf } from "./run-bench.ts";

const outcomes = { succeeded: 140, no: 5, maybe: 0, seconds: 2, errors: [] };
const reads = { ...outcomes, no: 0, p99Ms: 399 };
const readers = { "same client": reads, "other process": reads };
const recording = { outcomes, readers, leaderChanges: 0, healthChanges: 0 };
const conditions = { capacity: 100, syncMs: 100, mayRefuse: true };
const plan = (words: string) => selectCases(optionsOf(`cluster ${words}`));

test("refused calls miss the goal of a burst, but not of an open loop", () => {
  expect(findMisses(loadFigures(recording, conditions))).toEqual([]);
  expect(findMisses(loadFigures(recording, { ...conditions, mayRefuse: false }))).toEqual([
    'failed, applied "no" is 5; the goal is 0',
  ]);
});

test("each figure beyond its goal is a miss", () => {
  const missed = {
    outcomes: { ...outcomes, succeeded: 139, maybe: 1 },
    readers: { "same client": { ...reads, no: 1 }, "other process": { ...reads, p99Ms: 400 } },
    leaderChanges: 1,
    healthChanges: 2,
  };
  expect(findMisses(loadFigures(missed, conditions))).toEqual([
    "share of capacity is 69; the goal is at least 70",
    'failed, applied "maybe" is 1; the goal is 0',
    "same client: failed reads is 1; the goal is 0",
    "other process: read p99 is 400; the goal is under 400",
    "leader changes is 1; the goal is 0",
    "health changes is 2; the goal is 0",
  ]);
});

test.for([
  ["ERR OVERLOADED applied=no retry later", "no"],
  ["CLUSTERDOWN OVERLOADED applied=no retry later", "no"],
  ["ERR WRITE_TIMEOUT applied=maybe no quorum", "maybe"],
  ['HTTP/1.1 503: {"code":"OVERLOADED","applied":"no"}', "no"],
  ['HTTP/1.1 504: {"code":"WRITE_TIMEOUT","applied":"maybe"}', "maybe"],
  ["read ECONNRESET", "maybe"],
] as const)("%s counts as applied %s", ([message, applied]) => {
  const counter = new OutcomeCounter();
  counter.onFailure(parseFailure(message));
  expect(counter.outcomes()).toMatchObject({ no: 0, maybe: 0, [applied]: 1 });
});

test("a read that returns another row counts as failed", async () => {
  const client = { get: async () => ({ value: rowOf("other", 100) }), async set() {}, close() {} };
  const { succeeded, no } = await readDuring(client, Promise.resolve());
  expect(succeeded).toBe(0);
  expect(no).toBeGreaterThan(0);
});

test("a row has the given size as JSON", () => {
  expect(JSON.stringify(rowOf("row-123", 100))).toHaveLength(100);
});

test("flags select the cases, and Redis skips the ordinary bucket", () => {
  expect(plan("overload")).toHaveLength(13);
  expect(plan("overload --loads redis --duration 1").map(({ target }) => target)).toEqual([
    "consistent",
    "directory",
  ]);
  expect(() => plan("overload --loads redis --targets ordinary")).toThrow("consistent bucket");
  expect(() => plan("overload --loads grpc")).toThrow("Choose from burst, native, http, redis");
});
