/** The format of `valueEncoding: "structured"`, through the engine. */
import { readFileSync } from "node:fs";
import { runInNewContext, runInThisContext } from "node:vm";
import fc from "fast-check";
import { beforeEach, expect, onTestFinished, test } from "vitest";
import { type Engine, openEngine } from "../../../native-free-engine/index.ts";
import { formatStructured } from "../../../src/core/base/structured-text.ts";
import { scratch } from "../../cli/run-kvctl.ts";

let db: Engine<unknown>;
beforeEach(async () => {
  db = await openEngine(scratch(), { valueEncoding: "structured", workers: false });
  onTestFinished(() => db.close());
});

const asText = { valueEncoding: "utf8" } as const;

async function roundTrip(value: unknown): Promise<unknown> {
  await db.set("k", value);
  return db.getSync("k");
}

async function storedText(value: unknown): Promise<string> {
  await db.set("k", value);
  return (await db.get("k", asText))!;
}

function nested(depth: number, wrap: (inner: unknown) => unknown): unknown {
  let value: unknown = 1;
  for (let i = 0; i < depth; i++) value = wrap(value);
  return value;
}

test("the examples of the format page are what is stored and read", async () => {
  const page = readFileSync(new URL("../../../docs/formats/values.md", import.meta.url), "utf8");
  const rows = [...page.matchAll(/^\| `([^`]+)` \| `([^`]+)` \|$/gm)];
  expect(rows).toHaveLength(10);
  for (const [, source, stored] of rows) {
    const value: unknown = runInThisContext(`(${source})`);
    expect(await storedText(value)).toBe(stored);
    expect(await db.get("k")).toStrictEqual(value);
  }
});

test("generated values return unchanged", async () => {
  const anything = fc.anything({
    key: fc.constantFrom("a", "b", "$devalue", "constructor", "toJSON", "then"),
    withBigInt: true,
    withDate: true,
    withMap: true,
    withSet: true,
    withSparseArray: true,
    withTypedArray: true,
  });
  await fc.assert(
    fc.asyncProperty(anything, async (value) => {
      expect(await roundTrip([value])).toEqual([value]);
    }),
  );
});

test("a JSON value is stored as JSON", async () => {
  await fc.assert(
    fc.asyncProperty(fc.json(), async (json) => {
      const text = JSON.stringify(JSON.parse(json));
      expect(await storedText(JSON.parse(text))).toBe(text);
    }),
  );
});

test.each([
  ["an empty Buffer", Buffer.alloc(0)],
  ["a Buffer in a Map", new Map([[Buffer.from("a"), Buffer.from("b")]])],
  ["a DataView", new DataView(Uint8Array.of(1, 2).buffer)],
  ["a RegExp and a URL", [/a/gu, new URL("file:///a")]],
  ["a lone surrogate", ["\ud800", new Set(["\ud800"])]],
  ["an object like a counter", { type: "pn-counter", up: { a: 1 }, down: {} }],
  ["an array like a tagged one", { a: ["$devalue", -1] }],
])("%s returns unchanged", async (_, value) => {
  expect(await roundTrip(value)).toStrictEqual(value);
});

test("a view stores only its own bytes", async () => {
  const view = Uint16Array.of(1, 2, 3).subarray(1, 2);
  expect(await storedText(view)).toBe(await storedText(Uint16Array.of(2)));
});

test("a cycle is kept", async () => {
  const value: { list: unknown[] } = { list: [] };
  value.list.push(value);
  const read = (await roundTrip(value)) as typeof value;
  expect(read.list[0]).toBe(read);
  expect(formatStructured(await storedText(value))).toBe('{"list":[circular]}');
});

test("values from another realm are stored alike", async () => {
  const source = "({ a: [new Date(0), new Map([[1, { b: Uint8Array.of(1) }]])] })";
  expect(await storedText(runInNewContext(source))).toBe(
    await storedText(runInThisContext(source)),
  );
});

class Point {}
class Registry extends Map {}
class Path extends Array {}

test.each([
  ["a function", () => 1],
  ["a symbol", Symbol("a")],
  ["symbolic keys", { [Symbol("a")]: 1 }],
  ["instance of Point", new Point()],
  ["instance of Registry", new Registry()],
  ["instance of Path", new Path()],
  ["instance of an unnamed class", Object.create({ inherited: 1 })],
  ["instance of Error", new Error("a")],
  ["instance of Promise", Promise.resolve()],
])("a value with %s is refused", async (problem, part) => {
  for (const value of [part, { a: [part] }, new Map([[1, new Set([part])]])])
    await expect(db.set("k", value)).rejects.toMatchObject({
      code: "VALUE_ENCODING",
      message: expect.stringContaining(problem),
    });
});

test.each([
  ["arrays", (inner: unknown) => [inner]],
  ["Maps", (inner: unknown) => new Map([[1, inner]])],
])("%s may be nested 500 levels deep", async (_, wrap) => {
  expect(await storedText(await roundTrip(nested(500, wrap)))).toBe(
    await storedText(nested(500, wrap)),
  );
  for (const depth of [501, 100_000])
    await expect(db.set("k", nested(depth, wrap))).rejects.toThrow(/limit of 500 levels/);
});

test.each([
  ["an unknown type", '["$devalue",[["Function","1"]]]'],
  ["a missing entry", '["$devalue",[["Set",9]]]'],
  ["no entries", '["$devalue","a"]'],
  ["a prototype", '["$devalue",[{"__proto__":1},{}]]'],
  ["a length in place of a buffer", '["$devalue",[["Uint8Array",1],4000000000]]'],
  ["a length in place of bytes", '["$devalue",[["Buffer",1],4000000000]]'],
  ["a Buffer that contains itself", '["$devalue",[["Buffer",0]]]'],
  ["deep arrays", `${"[".repeat(200_000)}["$devalue",-1]${"]".repeat(200_000)}`],
  ["deep entries", `["$devalue",[${Array.from({ length: 99_999 }, (_, i) => `[${i + 1}]`)},1]]`],
])("stored text with %s causes VALUE_ENCODING, and does not fail formatting", async (_, text) => {
  await db.set("k", text, asText);
  await expect(db.get("k")).rejects.toMatchObject({ code: "VALUE_ENCODING" });
  expect(() => formatStructured(text)).not.toThrow();
});

test("a field named __proto__ stays a field", async () => {
  const read = await roundTrip(Object.fromEntries([["__proto__", new Date(0)]]));
  expect(Object.getPrototypeOf(read)).toBe(Object.prototype);
  expect(Object.entries(read as object)).toEqual([["__proto__", new Date(0)]]);
});

test("increment adds to a stored integer", async () => {
  await db.set("n", 5);
  expect([await db.increment("n"), await db.get("n")]).toEqual([6, 6]);
});

test.each([
  [{ a: [undefined, Number.NaN, -0, 1n] }, '{"a":[undefined,NaN,-0,1n]}'],
  [new Map([["a", { b: new Set([1, "c"]) }]]), 'Map("a" => {"b":Set(1,"c")})'],
  [[Buffer.of(1), Uint8Array.of(1)], '[Buffer(base64 "AQ=="),Uint8Array(base64 "AQ==")]'],
  [Object.assign([], { 99: /a/g }), 'Array(100){99:RegExp("a","g")}'],
  [{ plain: "$devalue" }, undefined],
])("%o is formatted as %s", async (value, text) => {
  expect(formatStructured(await storedText(value))).toBe(text);
});

test("formatting stops if shared entries would make the text too long", async () => {
  const text = "a".repeat(10_000);
  const shared = new Set([nested(60, (inner) => [text, inner, inner])]);
  expect(formatStructured(await storedText(shared))).toBeUndefined();
});
