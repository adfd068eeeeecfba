/** Batches on a real node, from the client and from a listener. */
import { afterAll, beforeAll, expect, test } from "vitest";
import type { Client } from "../../src/index.ts";
import { feedKvctl } from "../cli/run-kvctl.ts";
import { NodeFixture } from "./node-fixture.ts";

const fixture = new NodeFixture();
let client: Client;
let address: string;

beforeAll(async () => {
  const node = await fixture.start("node", { n: 1 });
  address = node.address;
  client = await fixture.connect(node);
});
afterAll(() => fixture.close());

test("a batch reaches the core as one request, and its keys are counted", async () => {
  const keys = Array.from({ length: 50 }, (_, i) => `k${i}`);
  await client.putMany(keys.map((key) => [key, key]));
  expect((await client.admin("stats")).requests).toMatchObject({ batch: 1, put: 50 });
  const { frames, fsyncs } = (await client.admin("stats")).io;
  for (const count of [frames, fsyncs]) expect(count).toBeGreaterThan(0);
  const found = await client.getMany(keys, { valueEncoding: "utf8" });
  expect(found.map(({ value }) => value)).toEqual(keys);
});

test("the entries of a batch keep their options and fail independently", async () => {
  const expiresAt = Date.now() + 60_000;
  const { context } = await client.put("other", "1");
  const results = await client.putMany([
    ["a", "1", { expiresAt }],
    ["b", "1", { w: 2 }],
    ["c", "1", { context }],
    ["other", "2", { context }],
    ["twice", "1"],
    ["twice", "2"],
  ]);
  expect(results.map(({ error }) => error?.code)).toEqual([
    undefined,
    "QUORUM_INVALID",
    "CONTEXT_WRONG_KEY",
    undefined,
    undefined,
    undefined,
  ]);
  expect(await client.getMany(["a", "other", "twice"], { valueEncoding: "utf8" })).toMatchObject([
    { expiries: [expiresAt] },
    { values: ["2"] },
    { values: ["1", "2"] },
  ]);
});

test("a write that the store refuses does not affect the rest of its batch", async () => {
  const results = await client.putMany([...Array(65).fill(["full", "v"]), ["last", "v"]]);
  expect(results.flatMap(({ error }, i) => (error ? [[i, error.code]] : []))).toEqual([
    [64, "TOO_MANY_SIBLINGS"],
  ]);
});

test("import and clear send their keys in batches", async () => {
  const countBatches = async (action: () => Promise<unknown>): Promise<number> => {
    const before = (await client.admin("stats")).requests.batch ?? 0;
    await action();
    return (await client.admin("stats")).requests.batch - before;
  };
  const lines = Array.from({ length: 100 }, (_, i) => `{"key":"import/${i}","value":"v"}\n`);
  const importLines = () => feedKvctl(["-e", address, "import", "-"], lines.join(""));
  expect(await countBatches(importLines)).toBeOneOf([1, 2, 3]);
  const clear = async () => expect(await client.clear({ prefix: "import/" })).toBe(100);
  expect(await countBatches(clear)).toSatisfy((count) => count >= 1 && count < 10);
});
