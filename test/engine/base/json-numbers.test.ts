/** `modify` and `update` of JSON with numbers that a double cannot hold. */
import { beforeEach, describe, expect, onTestFinished, test } from "vitest";
import { DELETE, type Engine, openEngine } from "../../../native-free-engine/index.ts";
import { scratch } from "../../cli/run-kvctl.ts";

type Value = Record<string, unknown> & { ids: number[] };

const asText = { valueEncoding: "utf8" } as const;
const withCount = (value: Value): unknown => ({ ...value, n: 3 });

describe.each(["json", "structured"] as const)("with %s", (valueEncoding) => {
  let db: Engine<unknown>;
  beforeEach(async () => {
    db = await openEngine(scratch(), { valueEncoding, workers: false });
    onTestFinished(() => db.close());
  });

  test.each([
    ['{"id":9223372036854775807,"n":1}', withCount, '{"id":9223372036854775807,"n":3}'],
    ['{ "\\u00e9" : -0.12345678901234567890 }', withCount, '{"é":-0.12345678901234567890,"n":3}'],
    ['{"wei":1000000000000000000000}', withCount, '{"wei":1000000000000000000000,"n":3}'],
    ['{"tiny":1e-400,"zero":0}', withCount, '{"tiny":1e-400,"zero":0,"n":3}'],
    [
      '{"a":9007199254740993,"b":9007199254740992,"s":"\\"9007199254740992"}',
      withCount,
      '{"a":9007199254740993,"b":9007199254740992,"s":"\\"9007199254740992","n":3}',
    ],
    [
      '{"ids":[9007199254740993]}',
      ({ ids }) => ({ ids: [1, ...ids] }),
      '{"ids":[1,9007199254740993]}',
    ],
    ['{"n":9007199254740993}', withCount, '{"n":3}'],
    [
      '{"price":0.10000000000000001}',
      (value) => ({ ...value, rate: 0.1 }),
      '{"price":0.10000000000000001,"rate":0.1}',
    ],
    ["9007199254740993", (value) => value, "9007199254740993"],
  ] satisfies [string, typeof withCount, string][])(
    "%s keeps the untouched digits",
    async (stored, change, expected) => {
      for (const call of ["modify", "update"] as const) {
        await db.set("k", stored, asText);
        await db[call]("k", (value) => change(value as Value));
        expect(await db.get("k", asText)).toBe(expected);
      }
    },
  );

  test.each([
    ['{"ids":[9007199254740993,9007199254740992]}', ({ ids }) => ({ ids: ids.slice(1) })],
    ['{"id":9007199254740993}', ({ id }) => ({ parent: id })],
    ['{"e":1e400}', withCount],
  ] satisfies [string, typeof withCount][])(
    "a change of %s that would round is refused",
    async (stored, change) => {
      await db.set("k", stored, asText);
      await expect(db.modify("k", (value) => change(value as Value))).rejects.toMatchObject({
        code: "VALUE_ENCODING",
      });
      expect(await db.get("k", asText)).toBe(stored);
      await db.modify("k", () => DELETE);
      expect(await db.has("k")).toBe(false);
    },
  );
});
