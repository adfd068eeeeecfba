/** Writes that reach a key's sibling limit, on a three-node cluster. */
import { afterAll, beforeAll, expect, test } from "vitest";
import type { Client, RunningNode } from "../../../src/index.ts";
import { startCluster } from "../cluster-fixture.ts";
import { NodeFixture } from "../node-fixture.ts";
import { send } from "./http-client.ts";

const fixture = new NodeFixture();
/** Large enough that the values of 1 MB cause few flushes. */
const memtable = { memtableBytes: 64 << 20 };
let a: RunningNode;
let b: RunningNode;
let client: Client;

beforeAll(async () => {
  [a, b] = await startCluster(fixture, [memtable, memtable, memtable]);
  client = await fixture.connect(a);
  await client.createBucket("latest", { resolver: "lww" });
});
afterAll(() => fixture.close());

test.each([
  [100, 10],
  [6, 1e6],
])("%i concurrent plain writes of %i bytes to one key succeed", async (count, size) => {
  const path = `/v1/kv/contended${size}?timeoutMs=60000`;
  await send(a, `PUT ${path}`, { body: "old" });
  const write = async (_: unknown, i: number) => {
    if (i % 10 === 9) return (await send(b, `DELETE ${path}`)).outcome;
    return (await send(i % 2 ? a : b, `PUT ${path}`, { body: Buffer.alloc(size, i) })).outcome;
  };
  expect(await Promise.all(Array.from({ length: count }, write))).toEqual(Array(count).fill("204"));
  const { values } = await client.get(`contended${size}`, { timeoutMs: 60_000 });
  expect(values.filter(({ length }) => length !== size)).toEqual([]);
});

test("an lww bucket drops losing siblings instead of refusing a write", async () => {
  const bucket = client.bucket("latest", { valueEncoding: "utf8" });
  const options = { timeoutMs: 60_000, w: 3 };
  for (const [count, size] of [
    [70, 2],
    [6, 1e6],
  ] as const) {
    const key = `size${size}`;
    const { context } = await bucket.put(key, "old", options);
    const headers = { "everwrite-context": String(context) };
    for (let i = 0; i < count; i++) {
      const body = `${i}`.padEnd(size);
      const put = await send(a, `PUT /v1/kv/${key}?bucket=latest&w=3&timeoutMs=60000`, {
        headers,
        body,
      });
      expect(put.outcome).toBe("204");
    }
    const { value, values } = await bucket.get(key, { timeoutMs: 60_000 });
    expect([value?.trim(), values.length < count]).toEqual([`${count - 1}`, true]);
  }
  const siblings = ["a", "b", "c", "d", "e"].map((text) => ({ value: text.repeat(1e6) }));
  await bucket.putSiblings("size2", siblings, options);
  expect((await bucket.get("size2", { timeoutMs: 60_000 })).value?.[0]).toBe("e");
});
