/** Transactions through the client, on three nodes. */
import { afterAll, beforeAll, expect, test } from "vitest";
import { type Client, connect, type NamedBucket } from "../../../src/index.ts";
import { startCluster } from "../../server/cluster-fixture.ts";
import { NodeFixture } from "../../server/node-fixture.ts";

const fixture = new NodeFixture();
const range = (count: number): number[] => Array.from({ length: count }, (_, i) => i);
const get = (key: string) => ({ type: "get", key }) as const;
const set = (key: string, value: unknown) => ({ type: "set", key, value }) as const;
const add = (key: string, by: number) => ({ type: "increment", key, by }) as const;
let client: Client<unknown, string>;
let db: NamedBucket<unknown, string>;

beforeAll(async () => {
  const [node] = await startCluster(fixture);
  const options = { valueEncoding: "json", keyEncoding: "utf8", timeoutMs: 60_000 } as const;
  client = await connect(node!.address, options);
  await client.createBucket("c", { consistent: true });
  db = client.bucket("c");
});
afterAll(async () => {
  await client.close();
  await fixture.close();
});

test("each operation sees the earlier ones, and reports the version that a get returns", async () => {
  await db.set("old", 1);
  const results = await db.atomic([
    get("new"),
    { ...set("new", { a: 1 }), ifAbsent: true, ttlMs: 600_000 },
    get("new"),
    add("count", 5),
    add("count", -2),
    { type: "delete", key: "old" },
    { type: "check", key: "old", ifAbsent: true },
  ]);
  const [{ version }, count] = [await db.get("new"), await db.get("count")];
  expect(results).toStrictEqual([
    { value: undefined, version: undefined },
    { version },
    { value: { a: 1 }, version },
    { value: 5, version: count.version },
    { value: 3, version: count.version },
    {},
    {},
  ]);
  expect([count.value, await db.has("old")]).toEqual([3, false]);
  expect(await db.ttl("new")).toBeLessThanOrEqual(600_000);
});

test("a key that is only read or checked keeps its version and expiry", async () => {
  const { version } = await db.set("kept", 1, { ttlMs: 600_000 });
  const { expiries } = await db.get("kept");
  await db.atomic([{ type: "check", key: "kept", ifVersion: version }, get("kept"), set("x", 1)]);
  expect(await db.get("kept")).toMatchObject({ version, expiries });
});

test.each([
  ["PRECONDITION_FAILED", { ...set("text", 1), ifAbsent: true }],
  ["PRECONDITION_FAILED", { type: "delete", key: "text", ifVersion: "1" }],
  ["PRECONDITION_FAILED", { type: "check", key: "text", ifVersion: undefined }],
  ["WRONG_TYPE", add("text", 1)],
  ["INVALID_ARGUMENT", { type: "check", key: "text" }],
  ["INVALID_ARGUMENT", { type: "put", key: "text" }],
  ["INVALID_ARGUMENT", { ...get("text"), ifAbsent: true }],
  ["INVALID_ARGUMENT", add("text", 0.5)],
  ["INVALID_ARGUMENT", null],
  ["KEY_EMPTY", get("")],
  ["TTL_INVALID", { ...set("text", 1), ttlMs: -1 }],
])("%s for %j names the operation, and nothing is written", async (code, operation) => {
  await db.set("text", "text");
  const call = db.atomic([set("unwritten", 1), operation as never, add("text", 1)]);
  await expect(call).rejects.toMatchObject({ code, index: 1, applied: "no" });
  expect(await db.has("unwritten")).toBe(false);
});

test("a transaction takes 1,000 operations on 100 keys, and no more", async () => {
  const operations = range(1_000).map((i) => add(`many/${i % 100}`, 1));
  expect((await db.atomic(operations)).at(-1)!.value).toBe(10);
  for (const refused of [[], [...operations, get("many/0")], range(101).map((i) => get(`${i}`))])
    await expect(db.atomic(refused)).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
});

test("the old values, and the new ones, may have 4 MiB", async () => {
  // One node, because each step of these transactions copies 1 MiB to every replica.
  const node = await fixture.start("single", {});
  await using single = await connect(node.address, { timeoutMs: 60_000 });
  await single.createBucket("c", { consistent: true });
  const db = single.bucket("c");
  const [value, options] = [new Uint8Array(1 << 20), { valueEncoding: "view" }] as const;
  const keys = range(5).map((i) => `large/${i}`);
  const tooLarge = { code: "VALUE_TOO_LARGE", applied: "no" };
  const sets = keys.map((key) => ({ type: "set", key, value }) as const);
  await expect(db.atomic(sets, options)).rejects.toMatchObject(tooLarge);
  await db.atomic(sets.slice(1), options);
  await db.set(keys[0]!, value, options);
  expect(await db.atomic(keys.slice(1).map(get), options)).toHaveLength(4);
  await expect(db.atomic(keys.map(get), options)).rejects.toMatchObject(tooLarge);
  const repeated = range(9).map(() => get(keys[0]!));
  await expect(db.atomic(repeated, options)).rejects.toMatchObject(tooLarge);
});

test("a result that cannot be decoded says that the writes were applied", async () => {
  await db.set("raw", "{", { valueEncoding: "utf8" });
  const failure = { code: "VALUE_ENCODING", index: 1, applied: "yes" };
  await expect(db.atomic([set("applied", 1), get("raw")])).rejects.toMatchObject(failure);
  expect(await db.has("applied")).toBe(true);
});

test("an ordinary bucket refuses, and names the remedy", async () => {
  const refusal = { code: "INVALID_ARGUMENT", message: expect.stringContaining("--consistent") };
  await expect(client.bucket("plain").atomic([set("a", 1)])).rejects.toMatchObject(refusal);
  await expect(client.atomic([get("a")])).rejects.toMatchObject(refusal);
});

test("competing transfers all finish, and every read sees their sum", async () => {
  const keys = range(4).map((i) => `account/${i}`);
  await db.atomic(keys.map((key) => set(key, 100)));
  const sumOf = (values: readonly unknown[]) => values.reduce((a, b) => Number(a) + Number(b));
  const work = range(40).map(async (i) => {
    await db.atomic([add(keys[i % 4]!, -i), add(keys[(i + 1 + (i % 3)) % 4]!, i)]);
    return sumOf((await db.atomic(keys.map(get))).map(({ value }) => value));
  });
  expect(new Set(await Promise.all(work))).toEqual(new Set([400]));
  const listed = [];
  for await (const [, { value }] of db.scan({ prefix: "account/" })) listed.push(value);
  expect(sumOf(listed)).toBe(400);
});

test("set and increment take an expiry time, and an increment adds 1 by default", async () => {
  const expiresAt = Date.now() + 600_000;
  await db.setMany(["count", "past", "ttl"].map((name) => [`at/${name}`, 5]));
  await db.atomic([
    { ...set("at/set", 1), expiresAt },
    { type: "increment", key: "at/count", expiresAt },
    { ...set("at/past", 1), expiresAt: 1 },
    { ...add("at/ttl", 1), ttlMs: 600_000 },
  ]);
  expect(await db.getMany(["at/set", "at/count", "at/past"])).toMatchObject([
    { value: 1, expiries: [expiresAt] },
    { value: 6, expiries: [expiresAt] },
    { value: undefined },
  ]);
  const keys = await db.keys({ prefix: "at/", limit: Infinity }).toArray();
  expect(keys).toEqual(["at/count", "at/set", "at/ttl"]);
  expect(await db.ttl("at/ttl")).toBeLessThanOrEqual(600_000);
});

test.each([
  ["INVALID_ARGUMENT", { ...set("k", 1), expiresAt: 1, ttlMs: 1 }],
  ["INVALID_ARGUMENT", { ...add("k", 1), expiresAt: 1, initialTtlMs: 1 }],
  ["TTL_INVALID", { ...set("k", 1), expiresAt: Number.NaN }],
])("%s for the expiry of %j", async (code, operation) => {
  await expect(db.atomic([get("k"), operation])).rejects.toMatchObject({ code, index: 1 });
});
