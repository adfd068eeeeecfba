/** The opener that runs the node reads it without a request, and gets the results that another opener does. */
import { randomBytes } from "node:crypto";
import { join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";
import { inspect } from "node:util";
import { expect, onTestFinished, test } from "vitest";
import { open } from "../../src/index.ts";
import { kvctlInProcess, scratch } from "../cli/run-kvctl.ts";

async function opened(location = join(scratch(), "data")) {
  const db = await open(location, { node: { partitions: 4 } });
  onTestFinished(() => db.close());
  return db;
}

type Database = Awaited<ReturnType<typeof opened>>;

/** The context of a local result has its bytes as a getter, so results are compared as JSON. */
const asJson = (value: unknown): unknown => JSON.parse(JSON.stringify(value));

/** Whether the call ends before the event loop's next turn, which no request can. */
async function endsAtOnce(call: () => Promise<unknown>): Promise<boolean> {
  await nextTurn();
  return Promise.race([nextTurn(false), call().then(() => true)]);
}

test.each([undefined, ":memory:"])("reads at %s need no event-loop turn", async (location) => {
  const db = await opened(location);
  await db.set("k", 1);
  expect(await endsAtOnce(() => db.get("k"))).toBe(true);
  expect(await endsAtOnce(() => db.has("absent"))).toBe(true);
  expect(await endsAtOnce(() => db.getNumber("k", { timeoutMs: 100 }))).toBe(true);
});

test("a local read equals that of another opener", async () => {
  const path = join(scratch(), "data");
  const [holder, other] = [await opened(path), await opened(path)];
  await other.set("plain", { a: 1 });
  await other.set("expiring", "x", { ttlMs: 60_000 });
  await other.set("deleted", 1);
  await other.delete("deleted");
  for (const key of ["plain", "expiring", "deleted", "absent"]) {
    const [direct, requested] = [await holder.get(key), await other.get(key)];
    expect(asJson(direct)).toEqual(asJson(requested));
    expect(Object.keys(direct)).toEqual(Object.keys(requested));
    expect(direct.expiries).toEqual(requested.expiries);
  }
});

test("a read follows the unawaited writes and the clear before it", async () => {
  const db = await opened();
  const pending = [db.set("k", 1), db.set("k", 2)];
  expect((await db.get("k")).value).toBe(2);
  const cleared = db.clear();
  expect(await db.has("k")).toBe(false);
  await Promise.all([...pending, cleared]);
});

test("a loop of reads lets other callbacks run", async () => {
  const db = await opened();
  let hasRun = false;
  setImmediate(() => {
    hasRun = true;
  });
  for (let i = 0; i < 1_000_000 && !hasRun; i++) await db.get("k");
  expect(hasRun).toBe(true);
});

test("a read passes the results of a burst, and each result reaches its own call", async () => {
  const db = await opened(":memory:");
  await db.setMany([0, 1, 2].map((n) => [`k${n}`, n]));
  let endedCount = 0;
  const burst = Array.from({ length: 12_000 }, (_, i) =>
    db.getNumber(`k${i % 3}`).finally(() => ++endedCount),
  );
  await db.get("other");
  expect(endedCount).toBeLessThan(burst.length);
  expect(await Promise.all(burst)).toEqual(burst.map((_, i) => i % 3));
});

test("a large getMany does not read all its keys in one turn", async () => {
  const db = await opened();
  await db.set("k", 1);
  let decodedCount = 0;
  const decode = () => ++decodedCount;
  const valueEncoding = { encode: () => new Uint8Array(1), decode };
  const found = db.getMany(Array(5_000).fill("k"), { valueEncoding });
  expect(decodedCount).toBeLessThan(5_000);
  expect(await found).toHaveLength(5_000);
});

test.each([
  ["set", (db: Database) => db.set("k", 2)],
  ["transaction", (db: Database) => db.atomic([{ type: "set", key: "k", value: 2 }])],
  ["setMany", (db: Database) => db.setMany(["a", "b", "k"].map((key) => [key, 2]))],
  ["clear", (db: Database) => db.clear()],
  ["close", (db: Database) => db.close()],
])("a large getMany precedes a later %s", async (_name, call) => {
  const db = await opened(":memory:");
  await db.setMany([
    ["k", 1],
    ["other", 0],
  ]);
  const found = db.getMany([...Array(5_000).fill("other"), "k"]);
  await call(db);
  expect((await found).at(-1)!.value).toBe(1);
});

test("a signal aborts a large getMany", async () => {
  const db = await opened(":memory:");
  const controller = new AbortController();
  const found = db.getMany(Array(5_000).fill("k"), { signal: controller.signal });
  controller.abort();
  await expect(found).rejects.toMatchObject({ code: "ABORTED" });
});

test("a local scan equals that of another opener, and resumes at its cursor", async () => {
  const path = join(scratch(), "data");
  const [holder, other] = [await opened(path), await opened(path)];
  await other.setMany(["a", "b", "c", "d"].map((key) => [key, { key }]));
  await other.set("expiring", "x", { ttlMs: 60_000 });
  await other.delete("b");
  const requested = await other.scan().toArray();
  const first = other.scan({ limit: 1 });
  const direct = await first.toArray();
  direct.push(...(await holder.scan({ cursor: first.cursor }).toArray()));
  const cloneOf = (entries: typeof direct) =>
    structuredClone(entries).map(([key, found]) => [key, { ...found, context: undefined }]);
  expect(cloneOf(direct)).toEqual(cloneOf(requested));
  expect(JSON.stringify(direct)).toBe(JSON.stringify(requested));
  expect(inspect(direct, { depth: 9 })).toBe(inspect(requested, { depth: 9 }));
});

test("a local scan's context equals a requested one, also behind a Proxy and as a copy", async () => {
  const path = join(scratch(), "data");
  const [holder, other] = [await opened(path), await opened(path)];
  await holder.set("k", 1);
  const contextIn = async (db: Database) => (await db.scan().toArray())[0]![1].context;
  const [direct, requested] = [await contextIn(holder), await contextIn(other)];
  const properties = Object.getOwnPropertyDescriptors(direct);
  const copy = Object.create(Object.getPrototypeOf(direct), properties);
  for (const one of [new Proxy(direct, {}), copy]) expect(String(one)).toBe(String(requested));
  expect(direct.bytes).toEqual(requested.bytes);
});

test.each<[string, (db: Database) => Promise<unknown>]>([
  ["counts", (db) => db.count()],
  ["scans", (db) => db.scan({ prefix: "k" }).toArray()],
  ["sets", (db) => db.set("k", 1)],
  ["failed conditions", (db) => db.set("k", 1, { ifPresent: true }).catch(() => {})],
  ["gets that cannot decode the value", (db) => db.get("text").catch(() => {})],
  ["batches that cannot decode a value", (db) => db.getMany(["k", "text"]).catch(() => {})],
  ["batches that delete nothing", (db) => db.deleteMany(["a", "b"])],
  ["clears that delete nothing", (db) => db.clear({ prefix: "k" })],
])("a loop of %s lets other callbacks run", async (_name, call) => {
  const db = await opened(":memory:");
  await db.set("text", "not JSON", { valueEncoding: "utf8" });
  let hasRun = false;
  setImmediate(() => {
    hasRun = true;
  });
  for (let i = 0; i < 20_000 && !hasRun; i++) await call(db);
  expect(hasRun).toBe(true);
});

test("a count is exact at once after a reopen", async () => {
  const path = join(scratch(), "data");
  for (let count = 0; count < 3; count++) {
    const db = await opened(path);
    expect(await db.count()).toBe(count);
    await db.set(`k${count}`, 1);
    await db.close();
  }
});

test("a caller that changes a result or a written buffer changes no stored value", async () => {
  const db = await opened(":memory:");
  const options = { valueEncoding: "view" } as const;
  const bytes = Uint8Array.of(1, 2);
  const written = db.set("k", bytes, options);
  bytes.fill(0);
  await written;
  (await db.get("k", options)).value!.fill(0);
  (await db.get("k", { ...options, r: 1 })).value!.fill(0);
  expect([...(await db.get("k", options)).value!]).toEqual([1, 2]);
});

test("bad options, an aborted signal and a closed client fail a read", async () => {
  const db = await opened();
  const codeOf = (call: Promise<unknown>) => call.catch((error) => error.code);
  expect(await codeOf(db.get("k", { timeoutMs: -1 }))).toBe("DEADLINE_INVALID");
  expect(await codeOf(db.get("k", { r: 9 }))).toBe("QUORUM_INVALID");
  expect(await codeOf(db.get("k", { signal: AbortSignal.abort() }))).toBe("ABORTED");
  const bucket = db.client.bucket("main");
  const refused = { ok: false, error: { code: "DEADLINE_INVALID" } };
  expect(await bucket.deleteMany(["a", "b"], { timeoutMs: -1 })).toMatchObject([refused, refused]);
  await db.close();
  expect(await codeOf(bucket.get("k"))).toBe("CLOSED");
});

test.each([5_000, 300_000])(
  "results keep their %i bytes when later reads reuse the engine's buffers",
  async (size) => {
    const location = join(scratch(), "data");
    const values = ["a", "b", "c"].map(() => randomBytes(size / 2).toString("hex"));
    values.push("compressible".padEnd(size));
    const keys = values.map((_, i) => `k${i}`);
    const writer = await opened(location);
    await writer.setMany(
      keys.map((key, i) => [key, values[i]]),
      { valueEncoding: "utf8" },
    );
    await writer.close();
    // Moves the values to a blob file.
    expect((await kvctlInProcess(["--db", location, "compact"])).code).toBe(0);
    const db = await opened(location);
    // The first round reads the file, and the others the cache, which a caller's change must not reach.
    for (const valueEncoding of ["view", "buffer", "utf8"] as const) {
      const results = await db.getMany(keys, { valueEncoding });
      for (const key of keys) results.push(await db.get(key, { valueEncoding }));
      expect(results.map(({ value }) => Buffer.from(value!).toString())).toEqual([
        ...values,
        ...values,
      ]);
      for (const { value } of results) if (value instanceof Uint8Array) value.fill(0);
    }
  },
);
