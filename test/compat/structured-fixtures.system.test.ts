/** Tests that the current build reads the structured values that each release stored. */
import { describe, expect, test } from "vitest";
import { copyFixture, everwrite, fixturesOf } from "./fixture-readers.ts";
import { releasedVersions, releases } from "./released.mjs";

const options = { valueEncoding: "structured" };
const patched = { at: new Date(1_000), size: 2n ** 64n, tags: new Set(["tea"]) };

describe.each(releasedVersions.filter((version) => releases[version].protocol >= 6))(
  "structured values of release %s",
  (version) => {
    test("read the same from an engine, also after they are written again", async () => {
      const directory = copyFixture(fixturesOf(version), "structured-engine");
      await using engine = await everwrite.openEngine(directory, { ...options, workers: false });
      const scan = async () => {
        const values = {};
        for await (const [key, value] of engine.scan()) values[Buffer.from(key).toString()] = value;
        return values;
      };
      const values = await scan();
      expectSampleValues(values);
      for (const [key, value] of Object.entries(values)) await engine.put(key, value);
      expectSampleValues(await scan());
    });

    test("read the same from a directory of open, and patched ones take more patches", async () => {
      const directory = copyFixture(fixturesOf(version), "structured-open");
      await using db = await everwrite.open(directory, options);
      const values = {};
      for await (const [key, { value }] of db.scan()) if (key !== "patched") values[key] = value;
      expectSampleValues(values);
      for (const bucket of [db, db.client.bucket("ordinary", options)]) {
        expect((await bucket.get("patched")).value).toStrictEqual(patched);
        await bucket.patch("patched", { at: new Date(2_000) });
        expect((await bucket.get("patched")).value).toStrictEqual({
          ...patched,
          at: new Date(2_000),
        });
      }
    });
  },
);

function expectSampleValues(values) {
  const {
    "invalid date": invalidDate,
    text,
    "cycle/object": object,
    "cycle/array": array,
    "cycle/object and set": objectAndSet,
    "cycle/root map": rootMap,
    "cycle/root set": rootSet,
    "cycle/through map": throughMap,
    "cycle/through set": throughSet,
    ...acyclic
  } = values;
  expect(acyclic).toStrictEqual({
    json: { a: [1, "b", null], nested: { ok: true } },
    date: new Date(1_577_836_800_123),
    bigint: -(2n ** 70n),
    buffer: Buffer.from([0, 255, 10, 128]),
    uint8array: Uint8Array.of(0, 255),
    binary: {
      arrayBuffer: Uint8Array.of(1, 2, 3).buffer,
      dataView: new DataView(Uint8Array.of(4, 5).buffer),
      floats: Float64Array.of(1.5, -0),
      bigints: BigInt64Array.of(-1n),
    },
    map: new Map<unknown, unknown>([
      ["tea", { n: 7 }],
      [1n, new Set([new Date(0)])],
    ]),
    set: new Set(["b", "a", 3]),
    nested: { at: new Date(0), list: [{ size: 10n }, Buffer.from("ab")], tags: new Set(["tea"]) },
    constants: [undefined, Number.NaN, Infinity, -Infinity, -0, { absent: undefined }],
    holes: Object.assign([], { 0: 1, 2: 3 }),
    sparse: Object.assign([], { 1000: "last" }),
    boxed: [Object(1), Object("a"), Object(true), Object(2n)],
    "like a tagged array": { list: ["$devalue", 7] },
    "like a counter": { type: "pn-counter", note: "not a counter" },
    "shared object": { left: { n: 1 }, right: { n: 1 } },
  });
  expect([...acyclic.set]).toEqual(["b", "a", 3]);
  expect(invalidDate.getTime()).toBeNaN();
  expect(text.pattern).toStrictEqual(/a+\/b/giu);
  expect(text.url.href).toBe("https://example.com/a?b=1");
  expect(text.query.getAll("a")).toEqual(["1", "2"]);

  const child = { parent: object, size: 1n, bytes: Buffer.from([1]) };
  expect(object).toStrictEqual({ name: "a", at: new Date(0), child });
  expect(object.child.parent).toBe(object);
  expect(array).toStrictEqual([1, array]);
  expect(array[1]).toBe(array);
  expect(objectAndSet.name).toBe("a");
  expect(objectAndSet.self).toBe(objectAndSet);
  expect(onlyMember(objectAndSet.members).team).toBe(objectAndSet);
  expect([...rootMap.keys()]).toEqual(["self"]);
  expect(rootMap.get("self")).toBe(rootMap);
  expect(onlyMember(rootSet).owner).toBe(rootSet);

  // Release 0.6.0 stored a second copy of the root inside the collection. The cycle is closed
  // through that copy and the collection.
  const { parent } = throughMap.children.get("c");
  expect([throughMap.name, parent.name, throughMap.children.size]).toEqual(["a", "a", 1]);
  expect(parent.children).toBe(throughMap.children);
  const { team } = onlyMember(throughSet.members);
  expect([throughSet.name, team.name]).toEqual(["a", "a"]);
  expect(team.members).toBe(throughSet.members);
}

function onlyMember<T>(set: Set<T>): T {
  expect(set.size).toBe(1);
  return [...set][0]!;
}
