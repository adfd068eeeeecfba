/** Process warnings about JSON values whose type changes. */
import { beforeEach, expect, test, vi } from "vitest";
import { openEngine } from "../../native-free-engine/index.ts";
import { scratch } from "../cli/run-kvctl.ts";

const warnings = vi.hoisted(() => new Set<string>());
vi.mock("../../native-free-engine/base/warnings.ts", () => ({
  warnOnce: (code: string, message: string) => warnings.add(`${code} ${message}`),
}));
beforeEach(() => warnings.clear());

function expectWarning(pattern: string): void {
  expect([...warnings]).toEqual([expect.stringMatching(new RegExp(pattern))]);
  warnings.clear();
}

const open = () => openEngine(scratch(), { valueEncoding: "json", workers: false });

/** Stands in for a class of Node 26. */
class Instant {
  get [Symbol.toStringTag]() {
    return "Temporal.Instant";
  }
  toJSON() {
    return "1970-01-01T00:00:00Z";
  }
}

test.each([
  ["Date", new Date(0), '"structured"'],
  ["URL", new URL("file:///a"), '"structured"'],
  ["Temporal.Instant", new Instant(), "Temporal" in globalThis ? '"structured"' : "a string$"],
])("a JSON value that contains %s is stored, with one warning", async (type, nested, advice) => {
  await using db = await open();
  for (const value of [{ nested }, [[nested]], nested]) {
    await db.set("k", value);
    expect(await db.get("k")).toEqual(JSON.parse(JSON.stringify(value)));
  }
  expectWarning(`LOSSY_JSON .* contains ${type},.* ${advice}`);
});

test("calls that lose nothing cause no warning", async () => {
  await using db = await open();
  const tags = Object.assign(new Set([1]), { toJSON: () => [1] });
  await db.set("k", [{}, null, "\ud800", Object.create(null), { tags, a: undefined }]);
  await db.set("k", { tags: new Set([1]), at: new Date() }, { valueEncoding: "structured" });
  expect([...warnings]).toEqual([]);
});
