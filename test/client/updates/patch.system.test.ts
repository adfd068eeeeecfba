/** `patch` through the client, on three nodes. */
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { type Client, connect, type RunningNode } from "../../../src/index.ts";
import { startCluster } from "../../server/cluster-fixture.ts";
import { send } from "../../server/http/http-client.ts";
import { NodeFixture } from "../../server/node-fixture.ts";
import { sized } from "../../support/test-size.ts";
import { eventsUntil, nextEvent } from "../../support/watch-events.ts";
import { FakeNode, found, refusal, stored } from "../fake-node.ts";

const fixture = new NodeFixture();
const options = { valueEncoding: "json", keyEncoding: "utf8", timeoutMs: 60_000 } as const;
let nodes: RunningNode[];
let client: Client<unknown, string>;

const range = (count: number) => Array.from({ length: count }, (_, i) => i);
const codeOf = (call: Promise<unknown>) =>
  call.then(
    () => "ok",
    ({ code }) => code,
  );

async function patchRequestCount(): Promise<number> {
  const texts = await Promise.all(
    nodes.map(async (node) => (await send(node, "GET /metrics")).text),
  );
  const counts = texts.join("").matchAll(/^everwrite_requests_total\{.*op="patch".* (\d+)$/gm);
  return [...counts].reduce((sum, [, count]) => sum + Number(count), 0);
}

beforeAll(async () => {
  nodes = await startCluster(fixture);
  client = await connect(nodes[0]!.address, options);
  await client.createBucket("consistent", { consistent: true });
});
afterAll(async () => {
  await client.close();
  await fixture.close();
});

describe.each(["ordinary", "consistent"])("in the bucket %s", (name) => {
  const bucket = () => client.bucket(name);
  const read = async (key: string) => (await bucket().get(key)).value;

  test("every read returns the object, and keys() no field name", async () => {
    const db = bucket();
    await db.patch("read/1", { pen: 2, book: true, address: { city: "Oslo" } }, { w: 3 });
    await db.patch("read/1", { book: null, address: { zip: "0150" } }, { w: 3 });
    const values = [{ address: { zip: "0150" }, pen: 2 }];
    expect((await db.get("read/1")).values).toEqual(values);
    expect((await db.getMany(["read/1"]))[0]!.values).toEqual(values);
    const entries = await db.scan({ prefix: "read/" }).toArray();
    expect(entries.map(([key, found]) => [key, found.values])).toEqual([["read/1", values]]);
    expect(await db.keys({ prefix: "read/" }).toArray()).toEqual(["read/1"]);
    const exported = [];
    for await (const { siblings } of client.exportEntries({ bucket: name, prefix: "read/" }))
      exported.push(...siblings.map(({ value }) => JSON.parse(Buffer.from(value).toString())));
    expect(exported).toEqual(values);
  });

  test("a watch yields the whole object after each patch", async () => {
    await bucket().patch("watched", { a: 1, b: 2 }, { w: 3 });
    await using watch = bucket().watch({ key: "watched" });
    expect(await eventsUntil(watch)).toEqual(["reset", 'put watched {"a":1,"b":2}', "ready"]);
    await bucket().patch("watched", { a: null });
    expect(await nextEvent(watch)).toBe('put watched {"b":2}');
  });

  test("a byte or text encoding of the handle does not apply to the fields", async () => {
    for (const [i, valueEncoding] of (["view", "utf8", "buffer"] as const).entries())
      await client.bucket(name, { valueEncoding }).patch("encodings", { [`f${i}`]: "é" });
    expect(await read("encodings")).toEqual({ f0: "é", f1: "é", f2: "é" });
  });

  test("calls on one key apply in call order, and an aborted patch is left out", async () => {
    const [db, aborter, fields] = [bucket(), new AbortController(), { d: 4 }];
    const calls = [
      db.patch("order", { old: 1 }),
      db.set("order", { a: 1, b: 1 }),
      db.patch("order", { a: null, c: 1 }),
      db.patch("order", { aborted: 1 }, { signal: aborter.signal }),
      db.patch("order", { a: 2, c: null }),
      db.modify("order", (object) => ({ seen: object })),
      db.patch("order", fields),
    ];
    aborter.abort();
    fields.d = 5;
    expect((await Promise.all(calls.map(codeOf))).join(" ")).toBe("ok ok ok ABORTED ok ok ok");
    expect(await read("order")).toEqual({ seen: { a: 2, b: 1 }, d: 4 });
  });

  test("of 1,010 concurrent patches of one key, only those over the limit fail", async () => {
    const adds = range(1_010).map((i) => bucket().patch("full", { [`f${i}`]: i }));
    const codes = await Promise.all([...adds, bucket().patch("full", { f0: null })].map(codeOf));
    const failed = range(codes.length).filter((i) => codes[i] !== "ok");
    expect(failed.map((i) => [i, codes[i]])).toEqual(
      range(10).map((i) => [1_000 + i, "VALUE_TOO_LARGE"]),
    );
    const kept = range(1_000).slice(1);
    expect(await read("full")).toEqual(Object.fromEntries(kept.map((i) => [`f${i}`, i])));
  });

  test("2,000 patches over the limit take few requests, and later valid ones succeed", async () => {
    const sentBefore = await patchRequestCount();
    const calls = range(3_000).map((i) => bucket().patch("excess", { [`f${i}`]: i }));
    for (const fields of [{ f1: "changed" }, { f2: null }, { last: 1 }, { refused: 1 }])
      calls.push(bucket().patch("excess", fields));
    const codes = await Promise.all(calls.map(codeOf));
    expect(codes.slice(0, 3_000)).toEqual(
      range(3_000).map((i) => (i < 1_000 ? "ok" : "VALUE_TOO_LARGE")),
    );
    expect(codes.slice(3_000)).toEqual(["ok", "ok", "ok", "VALUE_TOO_LARGE"]);
    expect(await read("excess")).toMatchObject({ f1: "changed", f999: 999, last: 1 });
    expect((await patchRequestCount()) - sentBefore).toBeLessThan(50);
  });

  test("concurrent patches of different keys all apply", async () => {
    const indexes = range(sized({ short: 200, long: 1_000 }));
    await Promise.all(indexes.map((i) => bucket().patch(`many/${i}`, { i })));
    const found = await bucket().getMany(indexes.map((i) => `many/${i}`));
    expect(found.map(({ value }) => value)).toEqual(indexes.map((i) => ({ i })));
  });

  test("an add and a removal leave the same value together as one at a time", async () => {
    const db = bucket();
    for (const a of [1, null]) await db.patch("apart", { a });
    await Promise.all([
      db.delete("together"),
      ...[1, null].map((a) => db.patch("together", { a })),
    ]);
    expect(await read("together")).toEqual(await read("apart"));
  });

  test("a key keeps its expiry unless the patch sets one", async () => {
    const db = bucket();
    await db.patch("ttl", { a: 1 }, { initialTtlMs: 600_000 });
    await db.patch("ttl", { b: 1 }, { initialTtlMs: 6_000_000 });
    expect(await db.ttl("ttl")).toBeLessThan(601_000);
    const expiresAt = Date.now() + 900_000;
    await db.patch("ttl", { c: 1 }, { expiresAt });
    expect((await db.get("ttl")).expiries).toEqual([expiresAt]);
    await db.patch("ttl", { a: null }, { ttlMs: Number.POSITIVE_INFINITY });
    expect(await db.ttl("ttl")).toBe(Number.POSITIVE_INFINITY);
  });

  test("a session reads its own patches", async () => {
    const session = bucket().session();
    await session.patch("session", { a: 1, b: 1 }, { w: 1 });
    await session.patch("session", { a: null }, { r: 1, w: 1 });
    expect((await session.get("session", { r: 1 })).value).toEqual({ b: 1 });
  });

  test("a field may be named __proto__, and an empty patch changes nothing", async () => {
    await bucket().patch("proto", JSON.parse('{"__proto__": {"admin": true}}'));
    await bucket().patch("proto", {});
    expect(Object.entries((await read("proto"))!)).toEqual([["__proto__", { admin: true }]]);
  });

  test("a value that is no object stays, and gives WRONG_TYPE", async () => {
    await bucket().set("list", [1]);
    expect(await codeOf(bucket().patch("list", { a: 1 }))).toBe("WRONG_TYPE");
    expect(await read("list")).toEqual([1]);
  });
});

test("of patches that share a write, only the last gets its version", async () => {
  const db = client.bucket("consistent");
  const results = await Promise.all(range(3).map((i) => db.patch("version", { [i]: i })));
  expect(results.slice(1).map(({ version }) => version)).toEqual([
    undefined,
    (await db.get("version")).version,
  ]);
});

test("an lww bucket refuses a patch", async () => {
  await client.createBucket("lww", { resolver: "lww" });
  expect(await codeOf(client.bucket("lww").patch("k", { a: 1 }))).toBe("INVALID_ARGUMENT");
});

async function connectToFake() {
  const node = await FakeNode.open(() => (node.commands.length === 1 ? "cut" : stored));
  const db = await connect(node.address, options);
  onTestFinished(() => db.close().finally(() => node.close()));
  return { node, db };
}

test("a patch is repeated under its operation ID after a lost connection", async () => {
  const { node, db } = await connectToFake();
  await db.patch("k", { a: 1 });
  const [first, second] = node.commands.map(({ operation }) => operation);
  expect(second).toEqual({ ...first, retried: true });
});

test.for([
  ["a replica that is behind", false],
  ["a degraded read", true],
] as const)("%s does not refuse patches for which the object has room", async ([, degraded]) => {
  const { node, db } = await connectToFake();
  const full = JSON.stringify({ ...range(1_000) });
  node.answer = (command) => {
    if (command.kind === "get")
      return { ...found(command.atOwner && !degraded ? "{}" : full), degraded };
    // The first patch is sent alone, and the others together.
    return node.commands.length === 2 ? refusal("VALUE_TOO_LARGE") : stored;
  };
  const calls = range(20).map((i) => db.patch("k", { [`f${i}`]: i }, { r: 1 }));
  expect(await Promise.all(calls.map(codeOf))).toEqual(range(20).map(() => "ok"));
  expect(node.commands.map(({ kind }) => kind)).toContain("get");
});

const cycle: Record<string, unknown> = {};
cycle["self"] = cycle;
// Just over the limit. With the smaller stack of Windows, 2,000 levels fail in `JSON.stringify`.
const deep = range(1_001).reduce<unknown>((inner) => [inner], 0);

test.each([
  ["an array", [1], "INVALID_ARGUMENT", /got Array; pass \{ name: value \}/],
  ["JSON text", '{"a":1}', "INVALID_ARGUMENT", /parse JSON text first/],
  ["null", null, "INVALID_ARGUMENT", /pass \{ name: null \}/],
  ["a Map", new Map([["a", 1]]), "INVALID_ARGUMENT", /Object.fromEntries/],
  ["an undefined field", { a: undefined }, "VALUE_ENCODING", /field "a".*pass null to remove/],
  ["NaN", { a: Number.NaN }, "VALUE_ENCODING", /cannot represent NaN/],
  ["an invalid Date", { a: new Date("x") }, "VALUE_ENCODING", /an invalid Date at value.a/],
  ["a function", { a: () => 1 }, "VALUE_ENCODING", /a function at value.a/],
  ["a BigInt", { a: 1n }, "VALUE_ENCODING", /BigInt at value.a; convert it to a string/],
  ["a Set in a field", { a: new Set() }, "VALUE_ENCODING", /convert it to an array/],
  ["a cycle", cycle, "VALUE_ENCODING", /circular/],
  ["deep nesting", { deep }, "INVALID_ARGUMENT", /levels deep/],
  ["over 1 MiB", { a: "x".repeat(1 << 20) }, "VALUE_TOO_LARGE", /over the limit/],
])("a patch of %s fails and writes nothing", async (_, fields, code, message) => {
  const error = await client.patch("bad", fields).catch((cause) => cause);
  expect(error).toMatchObject({ code, message: expect.stringMatching(message) });
  expect(await client.has("bad")).toBe(false);
});

test.each([{ valueEncoding: "text" }, { ifAbsent: true }, { ttlMs: 1, initialTtlMs: 1 }])(
  "the options %j are refused",
  async (bad) => {
    expect(await codeOf(client.patch("bad", { a: 1 }, bad))).toBe("INVALID_ARGUMENT");
  },
);
