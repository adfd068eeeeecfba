/** The model accepts the histories that the guarantees allow, and reports the others. */
import { describe, expect, test } from "vitest";
import type { StoredValue } from "../checkers/overwrite-observer.ts";
import { SimCluster } from "../harness/cluster.ts";
import { type Condition, Conditions } from "./conditions.ts";
import { type BucketKind, type KeyCall, ModelBucket, ModelKey, numbersIn } from "./history.ts";
import { checkCount, checkKey } from "./key-rules.ts";

type Step = Partial<KeyCall> & Pick<KeyCall, "kind">;

/** Conditions in which `held` lasted for the whole history. */
function conditionsWith(...held: Condition[]): Conditions {
  const conditions = new Conditions(new SimCluster({ seed: 1, nodes: 1 }), () => false);
  for (const condition of held) conditions.add(condition, -60_000);
  return conditions;
}

/** Each step takes 10 ms, and starts 10 s after the one before. */
function check(
  kind: BucketKind,
  steps: Step[],
  held: Condition[] = [],
  firstAmount = 1,
  stored: StoredValue[] = [],
): string {
  const key = new ModelKey("k", "decimal", firstAmount);
  for (const [i, step] of steps.entries()) {
    const times = { start: i * 10_000, end: i * 10_000 + 10, timeoutMs: 5_000 };
    key.calls.push({ operation: step.kind, outcome: "ok", ...times, ...step });
  }
  const context = {
    conditions: conditionsWith(...held),
    losses: [],
    keepsTombstones: true,
    storedValuesOf: () => stored,
  };
  return checkKey(new ModelBucket("b", kind), key, context).join();
}

const set = (amount: number, rest = {}): Step => ({ kind: "set", amount, ...rest });
const increment = (amount: number, rest = {}): Step => ({ kind: "increment", amount, ...rest });
const list = (...values: number[]): Step => ({ kind: "list", values });
const final = (...values: number[]): Step => ({ ...list(...values), isFinal: true });

describe.each(["siblings", "consistent"] as const)("in a %s bucket", (kind) => {
  const first = increment(4, { values: [5] });
  test.each([
    ["", [set(1), first, list(5)]],
    ["", [set(1), set(4, { outcome: "unknown" }), list(1), list(4)]],
    ["is missing", [set(1), first, list(1)]],
    ["applied 2 times", [set(1), first, list(9)]],
    ["failed or had not begun", [set(1, { outcome: "failed" }), list(1)]],
    ["overwritten write is visible", [set(1), set(4), list(5)]],
    ["overwritten write is visible", [set(1), { kind: "delete" }, list(1)]],
    ["expired value is visible", [set(1, { ttlMs: 100 }), list(1)]],
    ["listing lacks a key", [set(1), { kind: "list", isListed: false }]],
    ["listing has an absent key", [set(1), { kind: "clear" }, { kind: "list", isListed: true }]],
  ] as [string, Step[]][])("history %# gives %j", (problem, steps) => {
    if (problem === "") expect(check(kind, steps)).toBe("");
    else expect(check(kind, steps)).toContain(problem);
  });

  test("a count lies between the keys that must exist and those that may", () => {
    const callAt = (start: number, step: Step): KeyCall => ({
      operation: step.kind,
      outcome: "ok",
      start,
      end: start + 10,
      timeoutMs: 5_000,
      ...step,
    });
    const histories: Step[][] = [
      [set(1)],
      [set(1, { outcome: "unknown" })],
      [set(1), { kind: "delete" }],
    ];
    const keys = histories.map((steps, i) => {
      const key = new ModelKey(`k${i}`, "decimal");
      key.calls.push(...steps.map((step, at) => callAt(at * 10_000, step)));
      return key;
    });
    const context = { conditions: conditionsWith(), losses: [], keepsTombstones: true };
    const listing = callAt(30_000, { kind: "list" });
    const allowed = (limit: number | undefined, survivorsMax: number): number[] =>
      [0, 1, 2, 3, 4].filter(
        (count) =>
          !checkCount(
            new ModelBucket("b", kind),
            { listing, count, limit, keys, survivorsMax },
            context,
          ),
      );
    expect(allowed(undefined, 0)).toEqual([1, 2]);
    expect(allowed(undefined, 1)).toEqual([1, 2, 3]);
    expect(allowed(1, 0)).toEqual([1]);
  });

  test("a value of the dropped bucket must not return", () => {
    expect(check(kind, [final(1)], [], 4)).toContain("dropped bucket");
  });
});

test("under faults only an ordinary read may be stale, and only until the replicas converge", () => {
  expect(check("siblings", [set(1), list()], ["disturbed"])).toBe("");
  expect(check("siblings", [set(1), final()], ["disturbed"])).toContain("is missing");
  expect(check("consistent", [set(1), list()], ["disturbed"])).toContain("is missing");
});

test("only a delete or an expiry may leave an ordinary key absent", () => {
  const unknown = { outcome: "unknown" } as const;
  expect(check("siblings", [set(1), set(4, unknown), final()])).toContain("is missing");
  expect(check("siblings", [set(1), { kind: "delete", ...unknown }, final()])).toBe("");
});

test("an expire ends an ordinary value, unless another one may have extended it", () => {
  const expire = (ttlMs: number): Step => ({ kind: "expire", ttlMs, existed: true });
  expect(check("siblings", [set(1), expire(100), list(1)])).toContain("expired value");
  expect(check("siblings", [set(1), expire(15_000), expire(0), list(1)])).toBe("");
});

test("an ordinary value must outlive a TTL that an expire has replaced", () => {
  const persist: Step = { kind: "expire", ttlMs: 0, existed: true };
  expect(check("siblings", [set(1, { ttlMs: 15_000 }), persist, final()])).toContain("is missing");
  expect(check("siblings", [set(1, { ttlMs: 15_000 }), list(1), final()])).toBe("");
});

test.each([true, false])(
  "under faults, a value must be gone if a write superseded it: %s",
  (isSuperseded) => {
    const stored = [{ value: Buffer.from("1"), isSuperseded }];
    const problem = check("siblings", [set(1), set(4), final(1, 4)], ["disturbed"], 1, stored);
    expect(problem.includes("superseded write is back")).toBe(isSuperseded);
  },
);

test("a counter beside conflicting integers adds only its remaining counts", () => {
  const counter = (up: object): string => JSON.stringify({ type: "pn-counter", up, down: {} });
  expect(numbersIn(["4", counter({ initial: 1, a: 64 }), "16"])).toEqual([4, 64, 16]);
  expect(numbersIn(["4", counter({ initial: 1 }), "16"])).toEqual([4, 16]);
  expect(check("siblings", [set(1), final(...numbersIn([counter({})]))])).toContain(
    "never written",
  );
});

test("under faults, an increment does not bring back the counts that a put had read", () => {
  const put = set(4, { operation: "import", replaced: [1] });
  const steps = [increment(1), put, increment(16, { start: 10_000, end: 10_010 })];
  expect(check("siblings", [...steps, final(20)], ["disturbed"])).toBe("");
  expect(check("siblings", [...steps, final(21)], ["disturbed"])).toContain("overwritten write");
});

test("of concurrent start values of a counter, only a later set may hide another set", () => {
  const modify = (amount: number): Step => ({ kind: "modify", amount, values: [amount] });
  const endsAs = (total: number, ...steps: Step[]) =>
    check("siblings", [...steps, increment(16), final(total)], ["disturbed"]);
  expect(endsAs(20, set(1), set(4))).toBe("");
  expect(endsAs(17, set(1), set(4))).toContain("is missing");
  expect(endsAs(17, set(1), modify(4))).toBe("");
  expect(endsAs(20, set(1), modify(4))).toContain("is missing");
  expect(endsAs(20, modify(1), modify(4))).toContain("is missing");
});

test("under last-write-wins, a degraded modify loses to the value that it could not read", () => {
  const modify: Step = { kind: "modify", amount: 4, values: [4], isDegraded: true };
  expect(check("lww", [set(1), modify, final(1)], ["disturbed"])).toBe("");
  expect(check("lww", [set(1), modify, final(4)], ["disturbed"])).toContain("is missing");
});

test.each(["siblings", "consistent"] as const)(
  "in a %s bucket, a patch removes the fields that it names, and no others",
  (kind) => {
    const patch = (amount: number, ...removes: number[]): Step => ({
      kind: "patch",
      amount,
      removes,
    });
    const steps = [patch(1), patch(4), patch(16, 1)];
    expect(check(kind, [...steps, final(20)])).toBe("");
    expect(check(kind, [...steps, final(21)])).toContain("overwritten write is visible");
    expect(check(kind, [...steps, final(16)])).toContain("is missing");
  },
);

test("two increments of a consistent key must not miss each other", () => {
  const both = [1, 4].map((by) => increment(by, { start: 0, end: 10, values: [by] }));
  expect(check("siblings", both)).toBe("");
  expect(check("consistent", both)).toContain("not linearizable");
});

describe("a row read", () => {
  const rowRead = (rest = {}): Step => ({ ...list(), rowPrefix: "k/", ...rest });

  test("that is strict must contain a strict write, also during a move with a fault", () => {
    const [held, strict] = [["moving", "down"] as Condition[], rowRead({ seesStrictWrites: true })];
    expect(check("siblings", [set(1, { isStrict: true }), strict], held)).toContain("is missing");
    expect(check("siblings", [set(1), strict], held)).toBe("");
    expect(check("siblings", [set(1, { isStrict: true }), rowRead()], held)).toBe("");
  });

  test("of a consistent bucket must contain an unacknowledged write that a get has returned", () => {
    const write = set(1, { outcome: "unknown" });
    const get: Step = { kind: "get", values: [1], version: "1" };
    expect(check("consistent", [write, get, rowRead()])).toContain("is missing");
    expect(check("consistent", [write, rowRead()])).toBe("");
  });
});
