/** Tests `set`, encodings, TTL calls, batches and scans on a real three-node cluster. */

import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import { CallDispatcher } from "../../src/client/dispatch/call-dispatcher.ts";
import { KeyRequests } from "../../src/client/keys/key-requests.ts";
import {
  type Client,
  Context,
  connect,
  fromSiblings,
  pnCounter,
  resolvers,
} from "../../src/index.ts";
import { startCluster } from "../server/cluster-fixture.ts";
import { NodeFixture } from "../server/node-fixture.ts";
import { spyOnWallClock } from "../support/fake-timers.ts";

const fixture = new NodeFixture();
const hourMs = 3_600_000;
let client: Client<unknown>;
let other: Client<unknown>;
let unhedged: Client<unknown>;
let bucketCount = 0;

const newBucket = () => client.bucket(`bucket-${bucketCount++}`);
const range = (length: number) => Array.from({ length }, (_, i) => i);
const failure = (code: string, pattern = /./) =>
  expect.objectContaining({ code, message: expect.stringMatching(pattern) });

async function collect<T>(items: AsyncIterable<T>): Promise<T[]> {
  const all: T[] = [];
  for await (const item of items) all.push(item);
  return all;
}

beforeAll(async () => {
  const [first] = await startCluster(fixture);
  const options = { valueEncoding: "json", timeoutMs: 60_000 } as const;
  client = await connect(`everwrite://${first.address}`, options);
  await client.createBucket("latest", { resolver: resolvers.lww });
  other = await first.client({ ...options, requestsMax: 16 });
  unhedged = await connect(first.address, { ...options, routing: "any" });
});

afterAll(async () => {
  await client.close();
  await other.close();
  await unhedged.close();
  await fixture.close();
});

describe.each([
  ["a bucket", newBucket],
  ["a session", () => newBucket().session()],
])("%s", (_name, open) => {
  test("set replaces siblings and the expiry with any JSON value", async () => {
    const db = open();
    await db.putMany(
      [
        ["k", 1],
        ["k", 2],
      ],
      { ttlMs: hourMs },
    );
    for (const value of [null, false, 0, "", { a: [1] }]) {
      await db.set("k", value);
      expect((await db.get("k")).value).toEqual(value);
    }
    expect(await db.ttl("k")).toBe(Infinity);
  });

  test("200 concurrent sets cost two writes and leave the last value", async () => {
    const db = open();
    const put = vi.spyOn(KeyRequests.prototype, "put");
    onTestFinished(() => put.mockRestore());
    await Promise.all(range(200).map((i) => db.set("k", i)));
    expect((await db.get("k")).values).toEqual([199]);
    expect(put).toHaveBeenCalledTimes(2);
  });

  test("concurrent calls apply in order, and a rejected set replaces no other", async () => {
    const db = open();
    const results = await Promise.allSettled([
      db.set("k", 1),
      db.set("k", 2),
      db.set("k", 3, { ttlMs: -1 }),
      db.set("k", 4, { signal: AbortSignal.abort() }),
      db.update("k", async ([n]) => n * 10),
    ]);
    expect(results.flatMap(({ reason }) => reason?.code ?? [])).toEqual(["TTL_INVALID", "ABORTED"]);
    expect((await db.get("k")).value).toBe(20);
    const [before, , after] = await Promise.all([
      db.expire("k", hourMs),
      db.del("k"),
      db.expire("k", hourMs),
    ]);
    expect([before, after, await db.has("k"), await db.ttl("k")]).toEqual([
      true,
      false,
      false,
      undefined,
    ]);
  });

  test("update deletes on undefined and does not retry the function's errors", async () => {
    const db = open();
    await db.putSiblings("k", [{ value: 1 }, { value: 2 }]);
    const readValue = vi.fn(async () => (await db.get("k")).value);
    await expect(db.update("k", readValue)).rejects.toEqual(
      failure("CONFLICT", /set\(\).*context.*lww/),
    );
    expect(readValue).toHaveBeenCalledOnce();
    await db.update("k", async () => undefined);
    expect(await db.has("k")).toBe(false);
  });

  test("expire keeps siblings and their order, and ignores an expired key", async () => {
    const db = open();
    await db.putSiblings("k", [{ value: "z" }, { value: "a" }]);
    await db.expire("k", hourMs);
    expect(Math.round((await db.ttl("k")) / hourMs)).toBe(1);
    await db.expire("k", Infinity);
    const found = await db.get("k", { resolve: "lww" });
    expect([found.value, found.expiries]).toEqual(["a", [Infinity, Infinity]]);
    await db.set("old", 1, { expiresAt: 1 });
    expect(await db.expire("old", hourMs)).toBe(false);
  });

  test("an undecodable value fails reads only", async () => {
    const db = open();
    await db.setMany(
      [
        ["bad:1", "{"],
        ["bad:2", "{"],
        ["kept", "{"],
      ],
      { valueEncoding: "utf8" },
    );
    await expect(db.getMany(["kept"])).rejects.toEqual(failure("VALUE_ENCODING", /"kept"/));
    expect([await db.has("kept"), await db.expire("kept", hourMs)]).toEqual([true, true]);
    await db.set("kept", 1);
    expect(await db.clear({ prefix: "bad:" })).toBe(2);
    expect(await collect(db.scan({ keyEncoding: "utf8" }))).toMatchObject([
      ["kept", { values: [1] }],
    ]);
  });
});

test("resolvers work by name, by value and on decoded values", async () => {
  const db = newBucket();
  await db.putSiblings("k", [{ value: [1] }, { value: [2] }]);
  const read = async (resolve) => (await db.get("k", { resolve })).value;
  const choices = [
    "lww",
    resolvers.lww,
    "union",
    resolvers.union,
    ([[a], [b]]) => a + b,
    () => null,
  ];
  expect(await Promise.all(choices.map(read))).toEqual([[2], [2], [1, 2], [1, 2], 3, null]);
  await db.update("k", ([list]) => [...list, 3], { resolve: resolvers.union });
  expect((await db.get("k")).value).toEqual([1, 2, 3]);
});

test("sets from two clients resolve to one value in an lww bucket", async () => {
  await Promise.all([client, other].map((one, i) => one.bucket("latest").set("k", i)));
  expect([0, 1]).toContain((await client.bucket("latest").get("k")).value);
});

test("TOO_MANY_SIBLINGS names its remedies, and set recovers the key", async () => {
  const db = newBucket();
  await db.putSiblings(
    "k",
    range(64).map((value) => ({ value })),
    { w: 3 },
  );
  await expect(db.put("k", 0)).rejects.toEqual(
    failure("TOO_MANY_SIBLINGS", /set\(\).*context.*lww/),
  );
  await db.set("k", 1);
  expect((await db.get("k")).value).toBe(1);
});

test("batches report each key in input order", async () => {
  const db = newBucket();
  const results = await db.setMany([
    ["a", 1],
    ["", 1],
    ["b", 1n],
    { key: "c", value: 1, ttl: 1 },
    { key: "a", value: 2 },
  ]);
  expect(results.map(({ key, ok, error }) => [key, ok || error.code])).toEqual([
    ["a", true],
    ["", "KEY_EMPTY"],
    ["b", "VALUE_ENCODING"],
    ["c", "INVALID_ARGUMENT"],
    ["a", true],
  ]);
  await expect(db.setMany([["a", 3], "ab"])).rejects.toEqual(
    failure("INVALID_ARGUMENT", /entry 1/),
  );
  expect((await db.get("a")).value).toBe(2);
  expect(await db.deleteMany(new Set(["a"]))).toMatchObject([{ key: "a", ok: true }]);
  expect(await db.has("a")).toBe(false);
});

test("a scan resumes on another client, and batches stay within requestsMax", async () => {
  const handles = [client.bucket("paged"), other.bucket("paged")];
  const keys = range(100).map((i) => `k${i}`);
  await handles[1].putMany(new Map(keys.map((key) => [key, 0])));
  const seen = [];
  let cursor: string | undefined;
  do {
    const page = handles[seen.length % 2].keys({ cursor, limit: 7, keyEncoding: "utf8" });
    seen.push(...(await collect(page)));
    cursor = page.cursor;
  } while (cursor !== undefined);
  expect([...seen].sort()).toEqual(keys.sort());

  const scan = handles[0].scan({ values: false });
  for await (const _entry of scan) break;
  cursor = scan.cursor;
  expect(await collect(handles[1].keys({ cursor, keyEncoding: "utf8" }))).toEqual(seen.slice(1));
  for (const options of [{ cursor, prefix: "k" }, { cursor: cursor.slice(0, -1) }]) {
    expect(() => handles[0].keys(options)).toThrow(failure("INVALID_ARGUMENT", /cursor/));
  }
  expect(await handles[1].clear()).toBe(100);
});

test("invalid arguments fail with a code and change nothing", async () => {
  const db = newBucket();
  await db.set("k", 1);
  const calls = [
    ...["k", "", null, 1, [], /k/, Buffer.alloc(0), { prefx: "x" }, { prefix: null }].map(
      (options) => () => db.clear(options),
    ),
    () => db.deleteMany("k"),
    () => db.set("k", 2, 60),
    () => db.set("k", {}, { valueEncoding: "view" }),
    () => db.get("k", { resolve: "toString" }),
    () => db.get("k", { valueEncoding: "xml" }),
    () => db.get(1),
    () => db.update("k", 2),
    () => db.putSiblings("k", [null]),
    () => db.scan("k"),
    () => client.createBucket("b", null),
    () => client.admin("status", { n: 1n }),
    () => Context.parse(undefined),
  ];
  for (const call of calls)
    await expect(async () => call(), String(call)).rejects.toEqual(failure("INVALID_ARGUMENT"));
  expect((await db.get("k")).value).toBe(1);
});

test("clear rejects an undefined prefix and deletes nothing", async () => {
  const db = newBucket();
  await db.set("k", 1);
  await expect(db.clear({ prefix: undefined })).rejects.toEqual(failure("INVALID_ARGUMENT"));
  expect(await db.has("k")).toBe(true);
});

test("the JSON encoding rejects values that it would change", async () => {
  for (const value of [new Map([[1, 2]]), new Set([1]), Uint8Array.of(1), Number.NaN]) {
    await expect(newBucket().set("k", value)).rejects.toEqual(failure("VALUE_ENCODING"));
  }
});

test.each(["json", "utf8"] as const)("fromSiblings reads %s values", async (valueEncoding) => {
  const db = newBucket();
  await db.increment("hits", 3);
  const { values } = await db.get("hits", { valueEncoding });
  expect(pnCounter.value(fromSiblings(pnCounter, values)!)).toBe(3);
});

test.each([[null], [60], [false], [""], [[]]])(
  "the options argument %j is refused",
  async (options) => {
    const db = newBucket();
    const refusal = { code: "INVALID_ARGUMENT", applied: "no" };
    await expect(db.put("k", 1, options)).rejects.toMatchObject(refusal);
    await expect(db.update("k", () => 1, options)).rejects.toMatchObject(refusal);
    await expect(db.get("k", options)).rejects.toMatchObject(refusal);
    await expect(db.getMany(["k"], options)).rejects.toMatchObject(refusal);
    await expect(db.delete("k", options)).rejects.toMatchObject(refusal);
    await expect(client.buckets(options)).rejects.toMatchObject(refusal);
    expect(() => db.scan(options)).toThrow("scan takes an options object");
    expect(() => client.bucket("other", options)).toThrow("bucket takes an options object");
  },
);

test("options may be inherited, but resolve and context may not be null", async () => {
  const db = newBucket().session();
  await db.set("k", 1);
  const inherited = Object.create({ signal: AbortSignal.abort() });
  await expect(db.delete("k", inherited)).rejects.toEqual(failure("ABORTED"));
  await expect(db.getMany(["k"], inherited)).rejects.toEqual(failure("ABORTED"));
  await expect(db.update("k", () => 2, inherited)).rejects.toEqual(failure("ABORTED"));
  const refusal = { code: "INVALID_ARGUMENT" };
  await expect(db.get("k", { resolve: null })).rejects.toMatchObject(refusal);
  await expect(db.delete("k", { context: null })).rejects.toMatchObject(refusal);
  expect((await db.get("k")).value).toBe(1);
});

test.each([1, 3])("expire keeps the timestamps of %i values in an lww bucket", async (count) => {
  const db = client.bucket("latest").session();
  const key = `timestamps-${count}`;
  const times = async () => (await db.get(key)).written.map(({ time }) => time).sort();
  await db.putSiblings(
    key,
    range(count).map((value) => ({ value })),
  );
  const before = await times();
  await db.expire(key, hourMs);
  expect(await times()).toEqual(before);
  expect(await db.ttl(key)).toBeLessThan(Infinity);
});

test("nodes send no values for keys-only scans and clear", async () => {
  const db = newBucket();
  await db.set("k", 1);
  const run = vi.spyOn(CallDispatcher.prototype, "run");
  onTestFinished(() => run.mockRestore());
  await collect(db.keys());
  await collect(db.scan({ values: false }));
  await db.clear();
  const replies = await Promise.all(run.mock.results.map(({ value }) => value));
  const entries = replies.flatMap(({ result }) => result.entries ?? []);
  expect(entries.map(({ versions }) => versions.siblings)).toEqual([[], [], []]);
});

describe("round trips of set", () => {
  function spyOnRequests(): () => string[] {
    const run = vi.spyOn(CallDispatcher.prototype, "run");
    onTestFinished(() => run.mockRestore());
    return () => run.mock.calls.map(([{ command }]) => command.kind);
  }

  function freezeClock(offsetMs: number) {
    const time = Date.now() + offsetMs;
    const now = spyOnWallClock().mockReturnValue(time);
    return now;
  }

  test("each set is one request", async () => {
    const bucket = newBucket();
    const requests = spyOnRequests();
    for (const i of range(20)) await bucket.set("key", i);
    expect(requests()).toEqual(range(20).map(() => "put"));
    expect((await bucket.get("key", { r: 3 })).values).toEqual([19]);
  });

  test("set replaces a write from a clock that is far ahead in one request", async () => {
    const now = freezeClock(hourMs);
    const written = unhedged.put("skewed", "old");
    now.mockRestore();
    await written;
    const requests = spyOnRequests();
    await unhedged.set("skewed", "new");
    expect(requests()).toEqual(["put"]);
    expect((await unhedged.get("skewed")).values).toEqual(["new"]);
  });
});
