/** The results of gets and scans: their contexts, and their form as plain objects. */
import { inspect } from "node:util";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { Client } from "../../../src/index.ts";
import { NodeFixture } from "../../server/node-fixture.ts";

const fixture = new NodeFixture();
const json = { valueEncoding: "json" } as const;
let client: Client;

beforeAll(async () => {
  client = await fixture.connect(await fixture.start("a", { n: 1, partitions: 16 }));
});
afterAll(() => fixture.close());

async function scanAll(bucket) {
  const entries = {};
  for await (const [key, found] of bucket.scan({ keyEncoding: "utf8" })) entries[key] = found;
  return entries;
}

test("a scanned context replaces the values that the scan saw, and no later one", async () => {
  const bucket = client.bucket("ordinary", json);
  await bucket.putMany(["deleted", "replaced", "replaced", "raced"].map((key, i) => [key, i]));
  const { deleted, replaced, raced } = await scanAll(bucket);
  await bucket.set("raced", "later");
  await bucket.delete("deleted", { context: deleted.context });
  await bucket.put("replaced", "new", { context: replaced.context });
  await bucket.delete("raced", { context: raced.context });
  expect(await scanAll(bucket)).toEqual({
    raced: expect.objectContaining({ values: ["later"] }),
    replaced: expect.objectContaining({ values: ["new"] }),
  });
});

test("a scanned context of a consistent key requires its version, also after a restamp", async () => {
  await client.createBucket("consistent", { consistent: true });
  const bucket = client.bucket("consistent", json);
  await bucket.set("key", 1);
  await client.createBucket("new-epoch");
  await bucket.get("key");
  const { context } = (await scanAll(bucket)).key;
  await bucket.put("key", 2, { context });
  await expect(bucket.delete("key", { context })).rejects.toMatchObject({
    code: "PRECONDITION_FAILED",
  });
  expect((await bucket.get("key")).value).toBe(2);
});

test("JSON, a spread and console.log include the value unless siblings differ", async () => {
  await client.createBucket("lww", { resolver: "lww" });
  const [bucket, lww] = [client.bucket("plain", json), client.bucket("lww", json)];
  await bucket.putMany([1, 1].map((value) => ["equal", value]));
  await bucket.putMany([1, 2].map((value) => ["different", value]));
  await lww.put("key", 1);
  const resolved = await bucket.get("different", { resolve: (values) => Math.min(...values) });
  const scanned = (await scanAll(bucket)).equal;
  for (const found of [await bucket.get("equal"), await lww.get("key"), resolved, scanned]) {
    expect(JSON.parse(JSON.stringify(found)).value).toBe(1);
    expect({ ...found }.value).toBe(1);
    expect(inspect(found)).toContain("value: 1");
  }
  const conflict = await bucket.get("different");
  expect(JSON.parse(JSON.stringify(conflict))).not.toHaveProperty("value");
  expect({ ...conflict }).not.toHaveProperty("value");
  expect(inspect(conflict)).toContain("values: [ 1, 2 ]");
  expect(() => conflict.value).toThrow(expect.objectContaining({ code: "CONFLICT" }));
});
