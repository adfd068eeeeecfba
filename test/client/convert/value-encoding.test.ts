/** Calls of the client that would lose data in a conversion of values. */
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { type Client, connect, gSet, open, orSet } from "../../../src/index.ts";
import { NodeFixture } from "../../server/node-fixture.ts";

const fixture = new NodeFixture();
let client: Client<unknown, string>;

beforeAll(async () => {
  const { address } = await fixture.start("a", { n: 1, partitions: 4 });
  client = await connect(address, {
    valueEncoding: "json",
    keyEncoding: "utf8",
    timeoutMs: 60_000,
  });
  await client.createBucket("consistent", { consistent: true });
});
afterAll(async () => {
  await client.close();
  await fixture.close();
});

const refusal = (message: string) => ({
  code: "VALUE_ENCODING",
  applied: "no",
  message: expect.stringContaining(message),
});
const post = { tags: new Set(["tea"]) };
const asText = { valueEncoding: "utf8" } as const;
const asJson = { valueEncoding: "json" } as const;
/** Wraps each value, as superjson does. */
const wrapping = {
  encode: (json: unknown) => JSON.stringify({ json }),
  decode: (bytes: Uint8Array): unknown => JSON.parse(Buffer.from(bytes).toString()).json,
};

describe.each(["ordinary", "consistent"])("in the bucket %s", (name) => {
  test("every write refuses a nested Set", async () => {
    const db = client.bucket<object>(name);
    await db.set("post", {});
    for (const call of [
      () => db.set("post", post),
      () => db.put("post", post),
      () => db.patch("post", { title: "a", ...post }),
      () => db.modify("post", () => post),
      () => db.update("post", () => post),
      () => db.putSiblings("post", [{ value: post }]),
    ])
      await expect(call()).rejects.toMatchObject(refusal("Set at value.tags"));
    expect(await db.setMany([["post", post]])).toMatchObject([{ error: refusal("value.tags") }]);
    expect((await db.get("post")).values).toEqual([{}]);
  });

  test("patch and increment refuse to bypass a custom encoding", async () => {
    const db = client.bucket(name, { valueEncoding: wrapping });
    await db.set("user", { name: "Ada" });
    for (const call of [
      () => db.patch("user", { name: "Bob" }),
      () => db.patch("absent", { name: "Bob" }, asText),
      () => client.bucket(name).patch("absent", { name: "Bob" }, { valueEncoding: wrapping }),
      () => db.increment("absent"),
    ])
      await expect(call()).rejects.toMatchObject(refusal("bypass the custom valueEncoding"));
    expect([(await db.get("user")).value, await db.has("absent")]).toEqual([
      { name: "Ada" },
      false,
    ]);
    await db.patch("plain", { a: 1 }, asJson);
    expect((await db.get("plain", asJson)).value).toEqual({ a: 1 });
    expect([await db.increment("count", 2, asJson), await db.getNumber("count")]).toEqual([2, 2]);
  });

  test("modify and update keep the digits of other numbers", async () => {
    const db = client.bucket<object>(name);
    await db.set("row", '{"id":9223372036854775807,"n":1}', asText);
    await db.modify("row", (row) => ({ ...row, n: 3 }));
    await db.update("row", ([row]) => ({ ...row, m: 4 }));
    expect((await db.get("row", asText)).value).toBe('{"id":9223372036854775807,"n":3,"m":4}');
  });
});

test("a custom resolver keeps the digits of the siblings", async () => {
  const siblings = ['{"a":9007199254740993}', '{"b":9007199254740995}'].map((value) => ({ value }));
  await client.putSiblings("merged", siblings, asText);
  await client.modify("merged", (value) => value, { resolve: (all) => Object.assign({}, ...all) });
  expect((await client.get("merged", asText)).value).toMatch(
    /^\{("a":\d+993,?|"b":\d+995,?){2}\}$/,
  );
});

test("a transaction with a refused operation changes nothing", async () => {
  await using db = await open(":memory:");
  const first = { type: "set", key: "a", value: 1 } as const;
  await expect(db.atomic([first, { type: "set", key: "b", value: post }])).rejects.toMatchObject({
    ...refusal("Set at value.tags"),
    index: 1,
  });
  const [increment, custom] = [
    { type: "increment", key: "b" },
    { valueEncoding: wrapping },
  ] as const;
  await expect(db.atomic([first, increment], custom)).rejects.toMatchObject(refusal("bypass"));
  expect(await db.count()).toBe(0);
  expect(await db.atomic([{ ...increment, ...asJson }], custom)).toMatchObject([{ value: 1 }]);
});

test("a set CRDT refuses an item that is not a string", () => {
  const item = { id: 1 } as unknown as string;
  expect(() => gSet.encode(gSet.add(gSet.empty, item))).toThrow("must be a string");
  expect(() => orSet.encode(orSet.add(orSet.empty, item))).toThrow("must be a string");
});
