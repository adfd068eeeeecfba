/** Process warnings about calls of the engine and the Level adapter that may lose data. */
import { deserialize, serialize } from "node:v8";
import { beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { openEngine } from "../../native-free-engine/index.ts";
import { EverwriteLevel } from "../../native-free-engine/level.ts";
import { scratch } from "../cli/run-kvctl.ts";

const warnings = vi.hoisted(() => new Set<string>());
// Each test needs its warning, also if an earlier test has caused it.
vi.mock("../../native-free-engine/base/warnings.ts", () => ({
  warnOnce: (code: string, message: string) => warnings.add(`${code} ${message}`),
}));
beforeEach(() => warnings.clear());

function expectWarning(pattern: string): void {
  expect([...warnings]).toEqual([expect.stringMatching(new RegExp(pattern))]);
  warnings.clear();
}

const open = () => openEngine(scratch(), { valueEncoding: "json", workers: false });

class Box {
  content: unknown;
  constructor(content: unknown) {
    this.content = content;
  }
}

test.each([
  ["Set", new Set([1])],
  ["Map", new Map([[1, 2]])],
  ["Uint8Array", Uint8Array.of(1)],
  ["ArrayBuffer", new ArrayBuffer(1)],
  ["RegExp", /a/],
  ["Error", Object.assign(new Error("lost"), { code: 1 })],
  ["Promise", Promise.resolve(1)],
  ["NaN", Number.NaN],
  ["Infinity", Infinity],
  ["Date", new Date(0)],
  ["Buffer", Buffer.from("a")],
  ["URL", new URL("file:///a")],
  ["an invalid Date", new Date(Number.NaN)],
])("a JSON value that contains %s is stored with a warning", async (type, nested) => {
  await using db = await open();
  for (const value of [{ nested }, [[nested]], new Box({ nested })]) {
    await db.set("k", value);
    expect(await db.get("k")).toEqual(JSON.parse(JSON.stringify(value)));
    expectWarning(`LOSSY_JSON .* contains ${type},`);
  }
});

test("a Date as the whole JSON value is stored with a warning", async () => {
  await using db = await open();
  await db.set("k", new Date(0));
  expectWarning('LOSSY_JSON .* contains Date,.* "structured"');
});

test("calls that lose nothing cause no warning", async () => {
  await using db = await open();
  const tags = Object.assign(new Set([1]), { toJSON: () => [1] });
  await db.set("k", [{}, null, new Box("\ud800"), Object.create(null), { tags, a: undefined }]);
  const valueEncoding = { encode: serialize, decode: deserialize };
  const value = { tags: new Set([1]), at: new Date() };
  await db.set("k", value, { valueEncoding });
  expect(await db.get("k", { valueEncoding })).toEqual(value);
  await db.set("k", value, { valueEncoding: "structured" });
  expect([...warnings]).toEqual([]);
});

test.each([0, 1, 2])("Level warns in a sublevel of depth %i", async (depth) => {
  const root = new EverwriteLevel(scratch(), { valueEncoding: "json" });
  onTestFinished(() => root.close());
  let db = root;
  for (let i = 0; i < depth; i++) db = db.sublevel("sub", { valueEncoding: "json" });
  await db.put("k", { a: 1 }, { ttlMs: 1_000 });
  expect([...warnings]).toEqual([]);
  for (const [call, warning] of [
    [() => db.put("k", new Set([1])), "contains Set"],
    [() => db.batch([{ type: "put", key: "k", value: [new Map()] }]), "contains Map"],
  ] as const) {
    await call();
    expectWarning(warning);
  }
});

test("after many long JSON values, a Set still warns at once, and NaN within 31 writes", async () => {
  await using db = await open();
  const write = (count: number, field: unknown) =>
    db.putMany(Array(count).fill(["k", { text: "x".repeat(256), field }]));
  await write(1_000, 1);
  await write(1, new Set([1]));
  expectWarning("contains Set");
  await write(31, Number.NaN);
  expectWarning("contains NaN");
});
