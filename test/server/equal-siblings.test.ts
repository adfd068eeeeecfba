/** Siblings with equal bytes read as one value through every interface. */
import { afterAll, beforeAll, expect, test } from "vitest";
import type { Client, RunningNode } from "../../src/index.ts";
import { kvctlInProcess } from "../cli/run-kvctl.ts";
import { send } from "./http/http-client.ts";
import { NodeFixture } from "./node-fixture.ts";

const fixture = new NodeFixture();
const hourMs = 3_600_000;
const json = { valueEncoding: "json" } as const;
const object = '{"n":1}';
let node: RunningNode;
let client: Client;
const kvctl = (...args: string[]) => kvctlInProcess(["-e", node.address, ...args]);

beforeAll(async () => {
  node = await fixture.start("node", { n: 1 });
  client = await fixture.connect(node);
  for (const hours of [1, 3, 2]) await client.put("same", object, { ttlMs: hours * hourMs });
  for (const value of [object, object, '{"n": 1}']) await client.put("mixed", value);
});
afterAll(() => fixture.close());

test("the client's value is one copy, and values lists all", async () => {
  const reads = [
    await client.get("same", json),
    await client.get("same", { ...json, resolve: "union" }),
    await client.session().get("same", json),
    ...(await client.getMany(["same"], json)),
  ];
  for await (const [, found] of client.scan({ ...json, prefix: "same" })) reads.push(found);
  expect(reads.map(({ value, values }) => [value, values.length])).toEqual(
    Array(5).fill([{ n: 1 }, 3]),
  );
});

test("siblings conflict if their bytes differ, even if they decode alike", async () => {
  const found = await client.get("mixed", json);
  expect(() => found.value).toThrow(/3 values from concurrent writes/);
  expect((await send(node, "GET /v1/kv/mixed")).json.values).toHaveLength(3);
  expect((await kvctl("get", "mixed")).code).toBe(4);
});

test("a resolver receives every copy", async () => {
  const resolve = (values) => values.reduce((sum, { n }) => sum + n, 0);
  expect((await client.get("same", { ...json, resolve })).value).toBe(3);
});

test("HTTP returns one copy with the latest expiry, and a context that covers all", async () => {
  const { status, text, headers } = await send(node, "GET /v1/kv/same");
  expect([status, text]).toEqual([200, object]);
  expect(Number(headers["everwrite-ttl-ms"])).toBeGreaterThan(2 * hourMs);
  const unwritten = { body: "v", headers: { "everwrite-context": "0" } };
  for (let i = 0; i < 2; i++) await send(node, "PUT /v1/kv/repeated", unwritten);
  const read = await send(node, "GET /v1/kv/repeated");
  await send(node, "DELETE /v1/kv/repeated", { headers: read.context });
  expect([read.text, await client.has("repeated")]).toEqual(["v", false]);
});

test("kvctl prints one copy with the latest expiry, and all with --siblings", async () => {
  expect(await kvctl("get", "same")).toMatchObject({ code: 0, stdout: object });
  expect((await kvctl("get", "same", "--siblings")).stdout).toBe(`${object}\n`.repeat(3));
  const { value, expiresAt, siblings } = JSON.parse((await kvctl("get", "same", "--json")).stdout);
  expect([value, expiresAt]).toEqual([object, Math.max(...siblings.map((one) => one.expiresAt))]);
  expect((await kvctl("scan", "--prefix", "same")).stdout).toBe(`same\t${object}\n`);
  expect((await kvctl("export", "--prefix", "same", "--format", "tsv")).stdout).toBe(
    `same\t${object}\n`,
  );
  expect(JSON.parse((await kvctl("export", "--prefix", "same")).stdout).values).toHaveLength(3);
});

test("kvctl prints one copy from a stopped node's directory", async () => {
  await node.close();
  const read = await kvctlInProcess(["--db", fixture.path("node"), "get", "same"]);
  expect(read).toMatchObject({ code: 0, stdout: object });
});
