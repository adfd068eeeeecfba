/** What `valueEncoding: "json"` stores and refuses, through the engine and the Level adapter. */
import { runInNewContext } from "node:vm";
import * as fc from "fast-check";
import { beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { type Engine, openEngine } from "../../../native-free-engine/index.ts";
import { EverwriteLevel } from "../../../native-free-engine/level.ts";
import { scratch } from "../../cli/run-kvctl.ts";

let db: Engine<unknown>;
beforeEach(async () => {
  db = await openEngine(scratch(), { valueEncoding: "json", workers: false });
  onTestFinished(() => db.close());
});

const asText = { valueEncoding: "utf8" } as const;

class Box {
  content: unknown;
  constructor(content: unknown) {
    this.content = content;
  }
}
class Registry extends Map {}
class Money {
  readonly #cents = 5;
  format(): string {
    return `${this.#cents}`;
  }
}

test.each([
  ["Set", new Set([1]), true],
  ["Set", new Set([new Error("a")]), false],
  ["Map", new Map([[1, 2]]), true],
  ["Map", runInNewContext("new Map([[1, 2]])"), true],
  ["Registry", Object.assign(new Registry(), { name: "a" }), false],
  ["WeakMap", new WeakMap(), false],
  ["Buffer", Buffer.from("a"), true],
  ["Float64Array", Float64Array.of(1), true],
  ["ArrayBuffer", new ArrayBuffer(1), true],
  ["DataView", new DataView(new ArrayBuffer(1)), true],
  ["RegExp", /a/, true],
  ["Error", Object.assign(new Error("lost"), { code: 1 }), false],
  ["TypeError", runInNewContext("Object.assign(new TypeError('lost'), { code: 1 })"), false],
  ["DOMException", new DOMException("lost"), false],
  ["Promise", Promise.resolve(1), false],
  ["Blob", new Blob(["a"]), false],
  ["File", Object.assign(new File(["a"], "a.txt"), { path: "a.txt" }), false],
  ["URLSearchParams", new URLSearchParams("a=1"), true],
  ["Money", new Money(), false],
  ["NaN", Number.NaN, true],
  ["NaN", Object(Number.NaN), true],
  ["-Infinity", -Infinity, true],
  ["an invalid Date", new Date(Number.NaN), true],
  ["BigInt", 1n, true],
  ["a function", () => 1, false],
  ["a symbol", Symbol("a"), false],
  ["Set", { toJSON: () => new Set([1]) }, false],
  ["Date", { toJSON: () => new Date(0) }, false],
  ["the named properties of an array", Object.assign([], { ada: 1 }), false],
])("%s is refused with its path, and nothing changes", async (subject, part, isStructured) => {
  await db.set("k", 1);
  for (const [value, path] of [
    [part, ""],
    [{ text: "x".repeat(300), part }, " at value.part"],
    [[0, { "a b": [part] }], ' at value[1]["a b"][0]'],
    [new Box({ toJSON: () => ({ part }) }), " at value.content.part"],
  ])
    await expect(db.set("k", value)).rejects.toMatchObject({
      code: "VALUE_ENCODING",
      applied: "no",
      message: expect.stringContaining(`JSON cannot represent ${subject}${path};`),
    });
  expect(await db.get("k")).toBe(1);
  const { message } = await db.set("k", { part }).catch((error) => error);
  expect(message.includes('"structured"')).toBe(isStructured);
});

test.each([
  ["undefined in an array at value.a[1]", { a: [1, undefined] }],
  ["undefined in an array at value[0]", new Array(2)],
  ["undefined in an array at value[0]", [{ toJSON() {} }]],
  ["undefined in an array at value[40]", Object.assign(new Array(41).fill(1, 0, 40), { 41: 1 })],
  ["NaN at value[40]", [...new Array(40).fill(1), Number.NaN]],
  ["Infinity at value[40]", [...new Array(40).fill(0.5), Number.POSITIVE_INFINITY]],
  ["an inherited field at value.a.theme", { a: Object.create({ theme: "dark" }) }],
])("%s is refused", async (problem, value) => {
  await expect(db.set("k", value)).rejects.toThrow(`JSON cannot represent ${problem};`);
});

test.each([
  ["a Map", new Map([[1, 2]]).values()],
  ["a Set", new Set([1]).keys()],
  ["an array", [1].entries()],
  ["matches", "a".matchAll(/a/g)],
  ["an object literal", { [Symbol.iterator]: () => [1].values() }],
])("an iterator over %s is refused", async (_, items) => {
  for (const value of [items, { items }, { first: new Box(1), items }])
    await expect(db.set("k", value)).rejects.toThrow("convert it to an array");
});

test("a cycle is refused with its path", async () => {
  const team = { members: [] as object[] };
  team.members.push({ team });
  await expect(db.set("k", { team })).rejects.toThrow(
    /a circular reference at value\.team\.members\[0\]\.team; .*"structured"/,
  );
});

test("a value whose content JSON keeps is stored as JSON.stringify returns it", async () => {
  const shared = { a: 1 };
  const values: unknown[] = [
    { a: undefined, b: [shared, shared], c: -0, constructor: "a", toJSON: 1 },
    [new Box(new Box(undefined)), Object(1), Object("a"), new (class {})()],
    Object.assign(Object.create(Object.create(null)), { a: "1" }),
    runInNewContext("({ a: [{}, { b: 1 }] })"),
    { a: { toJSON: (name: string) => name }, b: [{ toJSON: (name: string) => name }] },
    { a: { toJSON() {} }, b: Object.assign([new Set()], { toJSON: () => 1 }) },
    {
      name: "ada",
      password: "secret",
      toJSON() {
        return { ...this, password: undefined };
      },
    },
    JSON.parse('{"__proto__":{"a":1}}'),
    ...(await fc.sample(fc.jsonValue(), 100)),
  ];
  for (const value of values) {
    await db.set("k", value);
    expect(await db.get("k", asText)).toBe(JSON.stringify(value));
  }
});

test("toJSON runs once, and the caller's value stays unchanged", async () => {
  const id = new (class {
    n = 1;
    toJSON() {
      return this;
    }
  })();
  const toJson = vi.spyOn(Object.getPrototypeOf(id), "toJSON");
  await db.set("k", Object.freeze({ ids: Object.freeze([id]) }));
  expect([await db.get("k"), toJson.mock.calls.length]).toEqual([{ ids: [{ n: 1 }] }, 1]);
});

test("the last of many long values is checked, and its batch changes nothing", async () => {
  const entry = (key: string, n: number) => [key, { text: "x".repeat(256), n }] as const;
  const entries = Array.from({ length: 2_000 }, (_, i) => entry(`${i}`, i));
  await expect(db.putMany([...entries, entry("last", Number.NaN)])).rejects.toThrow("value.n");
  const operations = [1, Number.NaN].map((n) => ({ type: "put", key: "0", value: [n] }) as const);
  await expect(db.batch(operations)).rejects.toMatchObject({ code: "VALUE_ENCODING" });
  expect(await db.has("0")).toBe(false);
});

test.each([0, 1, 2])("Level refuses a nested Set in a sublevel of depth %i", async (depth) => {
  const root = new EverwriteLevel(scratch(), { valueEncoding: "json" });
  onTestFinished(() => root.close());
  let level = root;
  for (let i = 0; i < depth; i++) level = level.sublevel("sub", { valueEncoding: "json" });
  await level.put("k", 1);
  const value = { tags: new Set([1]) };
  for (const call of [
    () => level.put("k", value),
    () => level.put(value, 1, { keyEncoding: "json" }),
    () =>
      level.batch([
        { type: "del", key: "k" },
        { type: "put", key: "a", value },
      ]),
    async () => level.batch().put("k", value),
  ])
    await expect(call()).rejects.toMatchObject({
      code: "LEVEL_INVALID_VALUE",
      message: expect.stringMatching(/Set at value\.tags; convert it to an array$/),
      cause: { code: "VALUE_ENCODING" },
    });
  expect(await level.iterator().all()).toEqual([["k", 1]]);
});
