/** `valueEncoding: "structured"` in the calls of the client. */
import { inspect } from "node:util";
import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";
import { type Client, connect } from "../../../src/index.ts";
import { NodeFixture } from "../../server/node-fixture.ts";

const fixture = new NodeFixture();
let address: string;
let client: Client<unknown, string>;
const needsStructured = {
  code: "VALUE_ENCODING",
  message: expect.stringContaining('valueEncoding "structured"'),
};

beforeAll(async () => {
  ({ address } = await fixture.start("a", { n: 1, partitions: 4 }));
  client = await connect(address, {
    valueEncoding: "structured",
    keyEncoding: "utf8",
    timeoutMs: 60_000,
  });
  await client.createBucket("consistent", { consistent: true });
});
afterAll(async () => {
  await client.close();
  await fixture.close();
});

describe.each(["ordinary", "consistent"])("in the bucket %s", (name) => {
  test.each(["structured", "json"] as const)(
    "every %s read returns a counter as a number",
    async (valueEncoding) => {
      const db = client.bucket(name, { valueEncoding });
      await db.delete("views");
      await db.increment("views", 3);
      expect(await db.get("views")).toMatchObject({ value: 3, values: [3] });
      await db.set("a/count", 5);
      await db.set("a/text", "a");
      expect(await db.increment("a/count")).toBe(6);
      const expected = [6, "a"];
      expect((await db.getMany(["a/count", "a/text"])).map(({ value }) => value)).toEqual(expected);
      const entries = await db.scan({ prefix: "a/" }).toArray();
      expect(entries.map(([, { value }]) => value)).toEqual(expected);
      const watched = new Map<string, unknown>();
      for await (const event of db.watch({ prefix: "a/" })) {
        if (event.type === "put") watched.set(event.key, event.value);
        if (event.type === "ready") break;
      }
      expect([watched.get("a/count"), watched.get("a/text")]).toEqual(expected);
      expect(await db.modify<number>("a/count", (count = 0) => 2 * count)).toBe(12);
      await db.increment("a/count");
      expect((await db.update<number>("a/count", ([count]) => count)).value).toBe(13);
    },
  );

  test("patch and modify keep the types of all fields", async () => {
    const db = client.bucket<object>(name);
    await db.set("b", { at: new Date(0), gone: 1n });
    await db.patch("b", { raw: Buffer.of(1), ratio: Number.NaN, gone: null });
    await db.modify("b", (value) => ({ ...value, id: 2n }));
    const expected = { at: new Date(0), raw: Buffer.of(1), ratio: Number.NaN, id: 2n };
    expect((await db.get("b")).value).toStrictEqual(expected);
    await expect(db.patch("b", { f() {} })).rejects.toMatchObject({ code: "VALUE_ENCODING" });
  });

  test("patch refuses a stored Map", async () => {
    const db = client.bucket(name);
    await db.set("c", new Map([["a", 1]]));
    await expect(db.patch("c", { a: 2 })).rejects.toMatchObject({ code: "WRONG_TYPE" });
  });

  test.each(["structured", "json"] as const)(
    "a %s patch changes an object whose fields share an object, and keeps its expiry",
    async (valueEncoding) => {
      const db = client.bucket<Record<string, unknown>>(name);
      const home = { city: "Berlin" };
      await db.set("g", { billing: home, shipping: home, gone: 1 }, { ttlMs: 3_600_000 });
      await db.patch("g", { n: 1, gone: null }, { valueEncoding });
      const { value } = await db.get("g");
      expect(value).toStrictEqual({ billing: home, shipping: home, n: 1 });
      expect(value?.["billing"]).toBe(value?.["shipping"]);
      expect(await db.ttl("g")).toBeLessThanOrEqual(3_600_000);
    },
  );

  const city = { city: "Berlin" };
  test.each([
    ["fields that share an object", { billing: city, shipping: city }],
    ["a field that repeats an object", { user: { billing: city, shipping: city } }],
    ["a nested Set", { user: { tags: new Set(["tea"]) } }],
  ])("JSON modify and update refuse a value with %s", async (_, value) => {
    await client.bucket(name).set("tagged", value);
    const json = client.bucket<object>(name, { valueEncoding: "json" });
    const change = vi.fn(() => ({}));
    await expect(json.modify("tagged", change)).rejects.toMatchObject(needsStructured);
    await expect(json.update("tagged", change)).rejects.toMatchObject(needsStructured);
    expect(change).not.toHaveBeenCalled();
    expect((await client.bucket(name).get("tagged")).value).toStrictEqual(value);
  });

  test("a JSON write refuses a spread copy of a tagged array", async () => {
    const value = { billing: city, shipping: city };
    await client.bucket(name).set("spread", value);
    const json = client.bucket<object>(name, { valueEncoding: "json" });
    const copy = { n: 1, ...(await json.get("spread")).value };
    await expect(json.set("spread", copy)).rejects.toMatchObject(needsStructured);
    expect((await client.bucket(name).get("spread")).value).toStrictEqual(value);
  });

  test("JSON modify accepts a structured value that only mentions the tag", async () => {
    const value = { text: '["$devalue",[1]]', words: ["$devalue", "a", "b"] };
    await client.bucket(name).set("mention", value);
    const json = client.bucket<object>(name, { valueEncoding: "json" });
    expect(await json.modify("mention", (old) => ({ ...old, n: 1 }))).toEqual({ ...value, n: 1 });
  });

  test("a patch of an object that refers to itself shows through the cycle", async () => {
    type Team = { name: string; at?: Date; members: Set<{ team: Team }> };
    const db = client.bucket<Team>(name);
    const team: Team = { name: "a", members: new Set() };
    team.members.add({ team });
    await db.set("team", team);
    await db.patch("team", { name: "b", at: new Date(0) });
    const { value } = await db.get("team");
    expect(value).toMatchObject({ name: "b", at: new Date(0) });
    expect([...value!.members][0]?.team).toBe(value);
  });

  test("concurrent patches of one graph all apply, also after one ends the sharing", async () => {
    const db = client.bucket<Record<string, unknown>>(name);
    const shared = { n: 0 };
    await db.set("race", { a: shared, b: shared });
    const patches = [{ c: 1 }, { b: 2 }, { d: 3 }, { e: 4 }];
    await Promise.all(
      patches.map(async (fields) => {
        await using other = await connect(address, { timeoutMs: 60_000 });
        await other.bucket(name).patch("race", fields);
      }),
    );
    expect((await db.get("race")).value).toEqual(Object.assign({ a: shared }, ...patches));
  });

  test("a patch that a graph cannot hold changes nothing", async () => {
    const db = client.bucket<Record<string, unknown>>(name);
    const shared = { n: 0 };
    await db.set("proto", { a: shared, b: shared });
    await expect(db.patch("proto", JSON.parse('{"__proto__":{}}'))).rejects.toMatchObject({
      code: "WRONG_TYPE",
      applied: "no",
    });
    expect((await db.get("proto")).value).toStrictEqual({ a: shared, b: shared });
  });

  test("patch keeps a cycle within a field, and copies an object that two fields share", async () => {
    const db = client.bucket<{ a?: Set<unknown>; b?: Set<unknown>[]; at?: Date[] }>(name);
    const [now, ring] = [new Date(0), new Set<unknown>()];
    await db.patch("h", { a: ring.add(ring), b: [ring], at: [now, now] });
    const { a, b, at } = (await db.get("h")).value!;
    expect([a?.has(a), b?.[0]?.has(b[0]), at]).toEqual([true, true, [now, now]]);
  });

  test("patch refuses copies that exceed the size limit", async () => {
    const shared = { text: "x".repeat(600_000) };
    const fields = Object.fromEntries(Array.from({ length: 1_000 }, (_, i) => [`f${i}`, shared]));
    await expect(client.bucket(name).patch("copies", fields)).rejects.toMatchObject({
      code: "VALUE_TOO_LARGE",
    });
    expect(await client.bucket(name).has("copies")).toBe(false);
  });

  test("an object that looks like a counter stays an object", async () => {
    const value = { type: "pn-counter", up: { a: 1 }, down: {} };
    await client.bucket(name).set("d", value);
    expect((await client.bucket(name).get("d")).value).toEqual(value);
  });
});

test("the siblings of a counter read as one total", async () => {
  const siblings = ["a", "b"].map((writer) => ({
    value: { type: "pn-counter", up: { [writer]: 2 }, down: {} },
  }));
  await client.putSiblings("e", siblings, { valueEncoding: "json" });
  expect(await client.get("e")).toMatchObject({ value: 4, values: [4] });
});

test("with JSON, a PN-Counter of the application's own writers stays an object", async () => {
  const value = { type: "pn-counter", up: { web: 2 }, down: {} };
  await client.set("own", value, { valueEncoding: "json" });
  expect((await client.get("own", { valueEncoding: "json" })).value).toEqual(value);
});

test("the union resolver keeps siblings that are tagged arrays", async () => {
  const values = [new Set(["a"]), new Set(["b"])];
  await client.putSiblings(
    "sets",
    values.map((value) => ({ value })),
  );
  const found = await client.get("sets", { resolve: "union" });
  expect(found.values).toEqual(expect.arrayContaining(values));
  expect(() => found.value).toThrow("concurrent writes");
});

test("a JSON resolve function does not receive tagged arrays", async () => {
  await client.putSiblings("merge", [{ value: new Set(["a"]) }, { value: new Set(["b"]) }]);
  const resolve = (values: readonly unknown[]): unknown => values.flat();
  const merging = client.get("merge", { valueEncoding: "json", resolve });
  await expect(merging).rejects.toMatchObject(needsStructured);
});

test("an operation of atomic may have its own encoding", async () => {
  const db = client.bucket("consistent");
  const [, , record, index] = await db.atomic([
    { type: "set", key: "record", value: new Set([1n]) },
    { type: "set", key: "index", value: "record", valueEncoding: "utf8" },
    { type: "get", key: "record" },
    { type: "get", key: "index", valueEncoding: "buffer" },
  ]);
  expect([record.value, index.value]).toEqual([new Set([1n]), Buffer.from("record")]);
  const invalid = db.atomic([
    { type: "delete", key: "record" },
    { type: "get", key: "index", valueEncoding: "text" as "utf8" },
  ]);
  await expect(invalid).rejects.toMatchObject({ code: "INVALID_ARGUMENT", index: 1 });
  expect(await db.has("record")).toBe(true);
});

test("a printed result omits the bytes of its context, and its JSON has them", async () => {
  await client.set("f", 1);
  const found = await client.get("f");
  expect(inspect(found)).toContain("context: [Context]");
  expect(JSON.parse(JSON.stringify(found)).context).toBe(found.context.toString());
});
