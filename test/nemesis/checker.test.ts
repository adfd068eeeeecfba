/** The nemesis checker detects each kind of violation. */
import { describe, expect, test } from "vitest";
import * as api from "../../src/index.ts";
import { type CheckerInput, checkFinalState, type ExportedEntry } from "./checker.ts";
import type { HistoryWrite } from "./history.ts";
import { valueForWrite } from "./workloads.ts";

const owners = Array.from({ length: 4 }, () => [1, 2, 3]);
const key = "churn/1";
const maybe = { outcome: "maybe" } as const;

function write(value: string | undefined, more: Partial<HistoryWrite> = {}): HistoryWrite {
  return { workload: "churn", key, value, knew: [], outcome: "acked", ...more };
}

/** Builds a final state in which all three owners hold `values`. */
function finalStateOf(writes: readonly HistoryWrite[], ...values: readonly string[]): CheckerInput {
  const entry: ExportedEntry = { key, values: values.map(valueForWrite), versions: "a:1" };
  const contents = new Map([1, 2, 3].map((id) => [id, new Map([[key, entry]])]));
  return { api, writes, ring: { owners, n: 3 }, contents, reads: new Map([[key, values]]) };
}

describe("nemesis checker", () => {
  test("accepts a state with every acknowledged write that was not superseded", () => {
    const writes = [write("a"), write("b", { knew: ["a"] }), write("c"), write("d", maybe)];
    expect(checkFinalState(finalStateOf(writes, "b", "c"))).toEqual([]);
    expect(checkFinalState(finalStateOf(writes, "b", "c", "d"))).toEqual([]);
  });

  test("detects a lost acknowledged write", () => {
    expect(checkFinalState(finalStateOf([write("a"), write("b")], "b"))).toEqual([
      `${key}: a was acknowledged but lost`,
    ]);
  });

  test("detects a resurrected value", () => {
    const writes = [write("a"), write(undefined, { knew: ["a"] })];
    expect(checkFinalState(finalStateOf(writes, "a"))).toEqual([
      `${key}: a was superseded but reappeared`,
    ]);
  });

  test("detects values that were rejected or never written", () => {
    const refused = write("a", { outcome: "failed" });
    expect(checkFinalState(finalStateOf([refused, write("b")], "a", "b"))).toEqual([
      `${key}: a was rejected but is stored`,
    ]);
    expect(checkFinalState(finalStateOf([write("b")], "b", "c"))).toEqual([
      `${key}: c was never written`,
    ]);
  });

  test("detects a corrupt value", () => {
    const input = finalStateOf([write("a")], "a");
    const entry: ExportedEntry = { key, value: `${valueForWrite("a")}!`, versions: "a:1" };
    const contents = new Map([1, 2, 3].map((id) => [id, new Map([[key, entry]])]));
    expect(checkFinalState({ ...input, contents, reads: new Map() }).join()).toContain(
      "corrupt value",
    );
  });

  test("detects diverged replicas and reads that differ from the stored value", () => {
    const { contents, ...rest } = finalStateOf([write("a")], "a");
    const other = new Map([...contents, [3, new Map<string, ExportedEntry>()]]);
    expect(checkFinalState({ ...rest, contents: other })).toEqual([`${key}: replicas differ`]);
    const reads = new Map([[key, ["b"]]]);
    expect(checkFinalState({ ...rest, contents, reads })).toEqual([
      `${key}: client read b, but the replica holds a`,
    ]);
  });

  test("compares only values and dots after tombstone GC on some owners", () => {
    const rest = finalStateOf([write("a")], "a");
    const withVersions = (versions: readonly string[]): CheckerInput["contents"] => {
      const entries = versions.map((text) => ({
        ...entryOf(key, valueForWrite("a")),
        versions: text,
      }));
      return new Map(entries.map((entry, i) => [i + 1, new Map([[key, entry]])]));
    };
    const cleaned = withVersions(["x:1;;x:1", ";;x:1", "x:1;;x:1"]);
    expect(checkFinalState({ ...rest, contents: cleaned })).toEqual([]);
    const differing = withVersions(["x:1;;x:1", ";;x:2", "x:1;;x:1"]);
    expect(checkFinalState({ ...rest, contents: differing })).toEqual([`${key}: replicas differ`]);
  });

  test("detects an unknown key and an owner without a directory", () => {
    const { contents, ...rest } = finalStateOf([write("a")], "a");
    const more = new Map([...contents, [4, new Map([["churn/9", entryOf("churn/9", "z")]])]]);
    expect(checkFinalState({ ...rest, contents: more })).toEqual([
      "node 4 holds churn/9, which was never written",
    ]);
    const fewer = new Map([...contents].slice(0, 2));
    expect(checkFinalState({ ...rest, contents: fewer })).toContain(
      `${key}: owner 3 has no directory`,
    );
  });

  test("detects a lost counter increment", () => {
    const { pnCounter } = api;
    const counted = ["c1=2", "c1=5"].map((value, i) =>
      write(value, { key: "counter/0", workload: "counter", knew: i === 0 ? [] : ["c1=2"] }),
    );
    const state = pnCounter.encode({ up: new Map([["c1", 2]]), down: new Map() });
    const entry = entryOf("counter/0", Buffer.from(state).toString());
    const contents = new Map([1, 2, 3].map((id) => [id, new Map([["counter/0", entry]])]));
    const input = { api, writes: counted, ring: { owners, n: 3 }, contents, reads: new Map() };
    expect(checkFinalState(input)).toEqual([
      "counter/0: c1=2 was superseded but reappeared",
      "counter/0: c1=5 was acknowledged but lost",
    ]);
  });
});

function entryOf(entryKey: string, value: string): ExportedEntry {
  return { key: entryKey, value, versions: "a:1" };
}
