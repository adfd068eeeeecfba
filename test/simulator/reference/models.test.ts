/** The reference models give the textbook results, and the search rejects the others. */
import { describe, expect, test } from "vitest";
import { totalsOf } from "./counter.ts";
import { isExplained } from "./histories.ts";
import { objectsOf } from "./observed-remove-map.ts";
import { unexpired, type Write } from "./writes.ts";

/** Returns the writes of a split in time order. Each step is a side, or "both", and a change. */
function writesOf(...steps: [string, object, number?][]): Write<never>[] {
  const writes = [];
  for (const [at, [side, change, expiresAt = Infinity]] of steps.entries()) {
    const saw = new Set(
      writes.filter((one) => [one.side, side].includes("both") || one.side === side),
    );
    writes.push({ side, change, from: at, to: at, saw, expiresAt });
  }
  return writes;
}

const increment = (by: number) => ({ kind: "increment", by });
const set = (value: unknown) => ({ kind: "set", value });
const modify = (from: number, by: number) => ({ kind: "modify", value: from + by, by });
const patch = (fields: object) => ({ kind: "patch", fields });
const remove = { kind: "delete" };

describe("a counter at 100", () => {
  test.each([
    ["a delete beside an increment", [1], ["A", remove], ["B", increment(1)]],
    ["a set beside an increment", [102], ["A", set(101)], ["B", increment(1)]],
    ["two sets", [5], ["A", set(9)], ["B", set(5)]],
    ["two sets and a modify of the later", [6], ["A", set(9)], ["B", set(5)], ["B", modify(5, 1)]],
    ["a set beside a delete", [9], ["A", set(9)], ["B", remove]],
    ["two deletes", [undefined], ["A", remove], ["B", remove]],
    ["a modify beside an increment", [111], ["A", modify(100, 10)], ["B", increment(1)]],
    ["two modify calls", ["CONFLICT", 130], ["A", modify(100, 10)], ["B", modify(100, 20)]],
    ["a modify beside a set", [5, 25], ["A", set(5)], ["B", modify(100, 20)]],
  ])("after %s is one of %j", (_, totals, ...steps) => {
    expect(totalsOf(writesOf(["both", increment(100)], ...steps))).toEqual(totals);
  });
});

describe("an object with the fields a and b", () => {
  test.each([
    ["a delete beside an add", '{"c":2}', ["A", remove], ["B", patch({ c: 2 })]],
    [
      "a removal beside a write",
      '{"a":2,"b":1}',
      ["A", patch({ a: 2 })],
      ["B", patch({ a: null })],
    ],
    ["two writes of a field", '{"a":3,"b":1}', ["A", patch({ a: 2 })], ["B", patch({ a: 3 })]],
    ["two removals", "", ["A", patch({ a: null })], ["B", patch({ b: null })]],
    ["a set beside a removal", '{"a":2}', ["A", set({ a: 2 })], ["B", patch({ a: null })]],
    ["a set and a removal", "{}", ["A", set({ a: 2 })], ["A", patch({ a: null })]],
    ["two sets", '{"c":2} | {"d":3}', ["A", set({ c: 2 })], ["B", set({ d: 3 })]],
  ])("after %s reads as %j", (_, text, ...steps) => {
    expect(objectsOf(writesOf(["both", patch({ a: 1, b: 1 })], ...steps))).toEqual([text]);
  });
});

test("a write takes the later expiry of a concurrent one only if it was alive at that time", () => {
  const totalAt = (now: number, expiresAt: number) =>
    totalsOf(unexpired(writesOf(["A", increment(5), expiresAt], ["B", increment(1), 20]), now));
  expect([totalAt(15, 10), totalAt(15, 0.5), totalAt(25, 10)]).toEqual([[6], [1], [undefined]]);
});

test("the search accepts only the totals that some causal order gives", () => {
  const call = (at: number, change: object, rest = {}) => ({
    change,
    from: at,
    to: at,
    isAcknowledged: true,
    ...rest,
  });
  const finalsOf = (calls, isHealthy: boolean) =>
    [undefined, 1, 100, 101, 102, 201, 202].filter((final) =>
      isExplained({
        calls,
        final,
        resultsOf: totalsOf,
        mustSee: (one, other) => isHealthy && other.isAcknowledged && other.to < one.from,
        maySee: (one, other) => other.from <= one.to,
      }),
    );
  const counts = [call(0, increment(100)), call(1, increment(1), { after: { result: 101 } })];
  expect(finalsOf([...counts, call(2, remove)], true)).toEqual([undefined]);
  expect(finalsOf([...counts, call(2, remove)], false)).toEqual([undefined, 1, 101]);
  expect(finalsOf([...counts, call(2, remove, { isAcknowledged: false })], true)).toEqual([
    undefined,
    101,
  ]);
  const put = call(2, set(101), { before: { result: 100 } });
  expect(finalsOf([...counts, put], false)).toEqual([102]);
});

test.each([true, false])(
  "a set supersedes a patch without what that patch saw only if it names the patch's ID: %s",
  (namesId) => {
    const calls = [
      { kind: "patch", fields: { book: 1, pen: 1 } },
      { kind: "patch", fields: { cup: 2, pen: null } },
      { kind: "set", value: { lamp: 3 } },
    ].map((change, at) => ({ change, from: at, to: at, isAcknowledged: at !== 1 }));
    const history = {
      calls,
      final: '{"book":1,"lamp":3}',
      resultsOf: objectsOf,
      mustSee: () => false,
      maySee: (one, other) => other.from <= one.to,
      mayReplace: (one, other) => namesId && one === calls[2] && other === calls[1],
    };
    expect(isExplained(history)).toBe(namesId);
  },
);
