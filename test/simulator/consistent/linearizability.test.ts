import { describe, expect, test } from "vitest";
import { checkGroupLinearizable, checkLinearizable } from "./linearizability.ts";
import type { Call } from "./model.ts";

type Fields = Partial<Call>;
const get = (result?: number, version?: string): Fields => ({ kind: "get", result, version });
const set = (value: number, version?: string): Fields => ({ kind: "set", value, version });
const increment = (result?: number): Fields => ({ kind: "increment", result });
const remove: Fields = { kind: "delete" };
const unknown = (call: Fields): Fields => ({ ...call, outcome: "unknown" });
const refused = (call: Fields): Fields => ({ ...call, outcome: "refused" });
const ifAbsent = (call: Fields): Fields => ({ ...call, condition: "absent" });
const ifVersion = (version: string, call: Fields): Fields => ({ ...call, condition: { version } });
const withTtl = (ttlMs: number, call: Fields): Fields => ({ ...call, ttlMs });
/** Makes the call overlap all others. */
const slow = (call: Fields): Fields => ({ ...call, start: 0, end: 10_000 });

/** By default, call i runs from 100 i to 100 i + 10 ms. */
function check(calls: readonly Fields[], skewMs = 0): string | undefined {
  const history = calls.map(
    (call, i): Call => ({ kind: "get", start: 100 * i, end: 100 * i + 10, outcome: "ok", ...call }),
  );
  return checkLinearizable(history, skewMs);
}

describe("the checker accepts", () => {
  test.each<[string, Fields[]]>([
    ["sequential calls", [get(), set(10, "a"), get(10, "a"), remove, get(), increment(1)]],
    ["a slow write", [slow(set(20, "b")), set(10, "a"), get(10, "a"), get(20, "b")]],
    ["a slow delete that does not say what it found", [slow(remove), set(10), get()]],
    ["an unknown write that applies late", [unknown(set(10)), set(20), get(20), get(10, "c")]],
    ["an unknown write that never applies", [unknown(set(10)), get()]],
    ["unknown increments", [unknown(increment()), unknown(increment()), increment(3)]],
    ["a refusal due to an unknown write", [unknown(set(10)), refused(ifAbsent(set(20)))]],
    ["a chain of unknown writes", [set(5), unknown(remove), unknown(ifAbsent(set(10))), get(10)]],
    ["an expiry", [withTtl(150, set(10, "a")), get(10, "a"), get(), ifAbsent(set(20, "b"))]],
    ["a removed TTL", [withTtl(150, set(10, "a")), { kind: "expire", version: "b" }, get(10, "b")]],
  ])("%s", (_, calls) => expect(check(calls)).toBeUndefined());

  test("an early expiry within the clock skew", () => {
    expect(check([withTtl(500, set(10)), get()], 400)).toBeUndefined();
  });
});

describe("the checker rejects", () => {
  test.each<[string, Fields[]]>([
    ["a stale read", [set(10), set(20), get(10)]],
    ["a read that goes back", [set(10), slow(set(20)), get(20), get(10)]],
    ["a read of a later write", [get(10), unknown(set(10))]],
    ["a read of a failed write", [{ ...set(10), outcome: "failed" }, get(10)]],
    ["an unknown write that applies twice", [unknown(set(10)), get(10), set(20), get(10)]],
    ["an unknown increment that applies twice", [unknown(increment()), increment(3)]],
    ["a number returned twice", [slow(increment(1)), increment(1)]],
    ["two winners of a name", [slow(ifAbsent(set(10))), ifAbsent(set(20))]],
    ["two writes on one version", [set(1, "a"), ifVersion("a", set(2)), ifVersion("a", set(3))]],
    ["a refusal of a true condition", [set(10, "a"), refused(ifVersion("a", set(20)))]],
    ["a refusal that a read contradicts", [unknown(set(1)), refused(ifAbsent(set(2))), get()]],
    ["a lower version after a delete", [set(10, "b"), remove, set(20, "a")]],
    ["one version for two values", [set(10, "a"), unknown(set(20)), get(20, "a")]],
    ["two versions for one write", [set(10, "a"), get(10, "b")]],
    ["a delete that misses a value", [set(10), { ...remove, existed: false }]],
    ["an early expiry", [withTtl(500, set(10)), get()]],
    ["a late expiry", [withTtl(50, set(10)), get(10)]],
    ["an increment that renews a TTL", [withTtl(150, increment(1)), increment(2), get(2)]],
  ])("%s", (_, calls) => expect(check(calls)).toMatch(/^not linearizable/));

  test("an expired value that returns, whatever the clock skew", () => {
    expect(check([withTtl(50, set(10)), get(), get(10)], 1e6)).toMatch(/^not linearizable/);
  });
});

describe("in a group of keys", () => {
  /** Each row is one transaction, with a call for some of the keys. */
  function checkGroup(rows: readonly (Fields | undefined)[][]): string | undefined {
    const historyOf = (key: number): Call[] =>
      rows.flatMap((row, i) => {
        const times = { start: 100 * i, end: 100 * i + 10 };
        return row[key]
          ? [{ kind: "get", outcome: "ok", transaction: i, ...times, ...row[key] }]
          : [];
      });
    return checkGroupLinearizable([0, 1, 2].map(historyOf), 0, true);
  }
  const _ = undefined;
  const both = [set(10), set(20)];

  test.each<[string, (Fields | undefined)[][]]>([
    ["a slow transaction", [both.map(slow), [get(), get()], [get(10)], [_, get(20)]]],
    [
      "an unknown transaction that applies late",
      [both.map(unknown), [get()], [_, get(20)], [get(10)]],
    ],
    [
      "unknown writes of several keys",
      [[unknown(set(10))], [_, unknown(set(20))], [get(10), get(20)]],
    ],
    [
      "an unknown transaction that depends on an unknown write of another key",
      [[set(10)], [unknown(remove)], [ifAbsent(set(30)), set(20)].map(unknown), [_, get(20)]],
    ],
    [
      "the expiry of one key",
      [
        [withTtl(50, set(10)), set(20)],
        [get(), get(20)],
      ],
    ],
  ])("the checker accepts %s", (_name, rows) => expect(checkGroup(rows)).toBeUndefined());

  test.each<[string, (Fields | undefined)[][]]>([
    ["a read of half a transaction", [both.map(slow), [get(10), get()]]],
    ["an old value after another key's new one", [both.map(slow), [get(10)], [_, get()]]],
    ["half of an unknown transaction", [both.map(unknown), [get(10)], [_, get()]]],
    ["write skew", [[get(), set(20)].map(slow), [set(10), get()].map(slow)]],
  ])("the checker rejects %s", (_name, rows) => expect(checkGroup(rows)).toMatch(/^not linear/));
});
