/** Tests the results and errors of `delete`, `modify`, scans and counter reads on three nodes. */
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { requireConsistent } from "../../src/client/keys/consistent-check.ts";
import { type Client, connect, isWrongTypeError } from "../../src/index.ts";
import { startCluster } from "../server/cluster-fixture.ts";
import { NodeFixture } from "../server/node-fixture.ts";

const fixture = new NodeFixture();
const clients: Client<unknown, string>[] = [];
let client: Client<unknown, string>;

const errorOf = (call: Promise<unknown>) => call.catch((error: unknown) => error);
const failure = (code: string, text: string) =>
  expect.objectContaining({ code, message: expect.stringContaining(text) });

beforeAll(async () => {
  const options = { valueEncoding: "json", keyEncoding: "utf8", timeoutMs: 60_000 } as const;
  for (const { address } of await startCluster(fixture))
    clients.push(await connect(address, options));
  client = clients[0]!;
  await client.createBucket("consistent", { consistent: true });
});

afterAll(async () => {
  for (const one of clients) await one.close();
  await fixture.close();
});

test("toArray can be destructured from a scan, or called on a proxy of it", async () => {
  const db = client.bucket("detached");
  await db.set("a", 1);
  const { toArray } = db.keys();
  expect(await toArray()).toEqual(["a"]);
  expect(await new Proxy(db.keys(), {}).toArray()).toEqual(["a"]);
});

describe.each([
  ["an ordinary bucket", () => client.bucket("ordinary"), "a/"],
  ["a session", () => client.bucket("ordinary").session(), "b/"],
  ["a consistent bucket", () => client.bucket("consistent", { consistent: true }), "c/"],
])("%s", (_name, open, at) => {
  test("delete says whether the key existed, also among queued calls", async () => {
    const db = open();
    const key = `${at}token`;
    const remove = async () => (await db.delete(key)).existed;
    const set = async () => Reflect.get(await db.set(key, 1), "existed");
    const calls = [set(), remove(), remove(), set(), remove(), set(), remove(), remove(), set()];
    const none = undefined;
    expect(await Promise.all(calls)).toEqual([
      none,
      true,
      false,
      none,
      true,
      none,
      true,
      false,
      none,
    ]);
    expect(await db.deleteMany([key, `${at}absent`])).toMatchObject([
      { existed: true },
      { existed: false },
    ]);
  });

  test("modify leaves an absent key absent if its function returns undefined", async () => {
    const db = open();
    const key = `${at}user`;
    const before = await db.get(key);
    expect(await db.modify(key, (user) => user)).toBe(undefined);
    expect((await db.get(key)).context.bytes).toEqual(before.context.bytes);
    await db.set(key, 1);
    await expect(db.modify(key, () => undefined)).rejects.toEqual(
      failure("INVALID_ARGUMENT", "DELETE"),
    );
  });

  test("reads of several keys return the totals of counters", async () => {
    const db = open();
    const [a, b, c] = [`${at}n/a`, `${at}n/b`, `${at}n/c`];
    await db.increment(a, 5);
    await db.set(b, -2);
    const scan = () => db.scan({ prefix: `${at}n/`, as: "number" }).toArray();
    expect(await scan()).toMatchObject([
      [a, { value: 5 }],
      [b, { value: -2 }],
    ]);
    const found = await db.getMany([a, b, c], { as: "number" });
    expect(found.map(({ value }) => value)).toEqual([5, -2, undefined]);
    await db.set(c, "text");
    await expect(scan()).rejects.toEqual(failure("WRONG_TYPE", `key "${c}"`));
  });

  test("isWrongTypeError recognises an increment of text", async () => {
    const db = open();
    const key = `${at}text`;
    const { context } = await db.set(key, "text");
    for (const options of [{}, { context }]) {
      const error = await errorOf(db.increment(key, 1, options));
      expect(error).toEqual(failure("INVALID_ARGUMENT", `key "${key}"`));
      expect(isWrongTypeError(error)).toBe(true);
    }
    expect(isWrongTypeError(await errorOf(db.getNumber(key)))).toBe(true);
    expect(isWrongTypeError(await errorOf(db.increment(key, 0.5)))).toBe(false);
  });
});

test("of concurrent deletes in a consistent bucket, exactly one finds the key", async () => {
  const buckets = clients.map((one) => one.bucket("consistent", { consistent: true }));
  for (let round = 0; round < 10; round++) {
    await buckets[0]!.set("reset", round);
    const results = await Promise.all([...buckets, ...buckets].map((db) => db.delete("reset")));
    expect(results.filter(({ existed }) => existed)).toHaveLength(1);
  }
});

test.each([
  ["consistent", [true, false]],
  ["ordinary", [undefined, undefined]],
])("a delete with a context in the %s bucket reports %j", async (name, expected) => {
  const db = client.bucket(name);
  const remove = async () =>
    (await db.delete("k", { context: (await db.get("k")).context })).existed;
  await db.set("k", 1);
  expect([await remove(), await remove()]).toEqual(expected);
});

test("a page has a cursor only if a key follows it", async () => {
  const db = client.bucket("pages");
  await db.setMany([..."abcde"].map((key) => [key, 1]));
  await db.delete("e");
  const first = db.keys({ limit: 2 });
  expect(await first.toArray()).toEqual(["a", "b"]);
  const second = db.scan({ limit: 2, cursor: first.cursor });
  expect((await second.toArray()).map(([key]) => key)).toEqual(["c", "d"]);
  expect(second.cursor).toBe(undefined);
});

test("a bucket or a scan overrides the client's keyEncoding, and clear ignores it", async () => {
  const key = Uint8Array.of(0xff);
  const db = client.bucket("binary");
  await db.set(key, 1);
  await expect(db.keys().toArray()).rejects.toMatchObject({
    code: "KEY_ENCODING",
    message: expect.stringContaining('keyEncoding: "view"'),
  });
  expect(await db.keys({ keyEncoding: "view" }).toArray()).toEqual([key]);
  expect(await client.bucket("binary", { keyEncoding: "view" }).keys().toArray()).toEqual([key]);
  expect(await db.clear()).toBe(1);
});

test("CONFLICT names the key", async () => {
  const db = client.bucket("siblings");
  await db.putSiblings("cart", [{ value: 1 }, { value: 2 }]);
  const conflict = failure("CONFLICT", 'key "cart"');
  const [[, scanned]] = await db.scan().toArray();
  for (const found of [
    scanned,
    await db.get("cart"),
    await db.get("cart", { valueEncoding: "view" }),
  ])
    expect(() => found.value).toThrow(conflict);
  for (const call of [
    () => db.modify("cart", () => 3),
    () => db.increment("cart"),
    () => db.getNumber("cart"),
  ])
    await expect(call()).rejects.toEqual(conflict);
});

test.each([
  ["consistnet", "does not exist"],
  ["created", "is not consistent"],
])("a handle that requires %s to be consistent writes nothing", async (name, problem) => {
  await client.createBucket("created");
  const db = client.bucket(name, { consistent: true });
  const calls = [
    db.get("k"),
    db.set("k", 1),
    db.modify("k", () => 1),
    db.increment("k"),
    db.keys().toArray(),
  ];
  for (const error of await Promise.all(calls.map(errorOf)))
    expect(error).toEqual(failure("BUCKET_UNKNOWN", problem));
  expect(await client.bucket(name).has("k")).toBe(false);
});

test("a call can be aborted while its handle looks the bucket up", async () => {
  const deps = { calls: { run: async () => "sent" }, ring: () => undefined };
  const { run } = requireConsistent(deps, "new", () => new Promise(() => {}));
  const controller = new AbortController();
  const call = run({ deadline: {}, signal: controller.signal });
  controller.abort();
  await expect(call).rejects.toMatchObject({ code: "ABORTED", applied: "no" });
});

test("a handle asks a node once about a bucket that its ring lacks", async () => {
  let lookups = 0;
  const deps = { calls: { run: async () => "sent" }, ring: () => undefined };
  const { run } = requireConsistent(deps, "new", async () => {
    lookups += 1;
    return [{ name: "new", consistent: true }];
  });
  expect(await Promise.all([run({ deadline: {} }), run({ deadline: {} })])).toEqual([
    "sent",
    "sent",
  ]);
  expect(lookups).toBe(1);
});

test.each([
  ["limit", () => client.keys({ limit: "1" }).toArray()],
  ["timeoutMs", () => client.get("k", { timeoutMs: "1" })],
  ["r", () => client.get("k", { r: "1" })],
  ["ttlMs", () => client.set("k", 1, { ttlMs: "1" })],
  ["expiresAt", () => client.set("k", 1, { expiresAt: "1" })],
  ["an increment", () => client.increment("k", "1")],
  ["as", () => client.get("k", { as: "1" })],
])("the error for %s says that it got a string", async (name, call) => {
  await expect(async () => call()).rejects.toThrow(
    new RegExp(`^${name} must .* got the string "1"`),
  );
});
