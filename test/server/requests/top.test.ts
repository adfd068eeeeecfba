/** Checks what `top` counts for each interface, on real nodes. */
import { createHash } from "node:crypto";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createConnection } from "node:net";
import { afterAll, beforeAll, expect, test } from "vitest";
import { type Client, connect, open, type RunningNode } from "../../../src/index.ts";
import type { BusyKey, TopReply } from "../../../src/protocol/admin/top.ts";
import { kvctlInProcess } from "../../cli/run-kvctl.ts";
import { startCluster } from "../cluster-fixture.ts";
import { NodeFixture } from "../node-fixture.ts";

const fixture = new NodeFixture();
let nodes: RunningNode[];
let client: Client;

beforeAll(async () => {
  nodes = await startCluster(fixture, [{ redis: "127.0.0.1:0" }, {}, {}]);
  client = await fixture.connect(nodes[1]!);
});
afterAll(() => fixture.close());

const top = async (args: object, via = client) => (await via.admin("top", args)) as TopReply;
const callsOf = (keys: readonly BusyKey[]) =>
  Object.fromEntries(keys.map(({ key, calls }) => [key, calls]));
const summaryOf = ({ reads, writes }: TopReply) => ({
  reads: callsOf(reads.keys),
  writes: callsOf(writes.keys),
});

const kvctl = (...args: string[]) => kvctlInProcess(args);

test("each call of the client and of HTTP counts once in the cluster", async () => {
  const bucket = client.bucket("plain");
  await bucket.set("a", "1");
  await bucket.get("a");
  await bucket.getMany(["a", "b"]);
  await bucket.increment("n");
  await bucket.delete("a");
  for (const { address } of nodes) {
    const url = `http://${address}/v1/kv/h?bucket=plain`;
    await fetch(url, { method: "PUT", body: "1" });
    await (await fetch(url)).text();
  }
  const reply = await top({ bucket: "plain" });
  expect(summaryOf(reply)).toEqual({ reads: { h: 3, a: 2, b: 1 }, writes: { h: 3, a: 2, n: 1 } });
  expect(reply).toMatchObject({ missing: [], reads: { calls: 6, partitionKeys: [] } });
  expect(reply.reads.keys[0]!.owners.toSorted()).toEqual([1, 2, 3]);
  expect(reply.reads.keys[0]).not.toHaveProperty("leader");
});

test("a transaction counts each get and write, and an append counts for its log", async () => {
  await client.createBucket("txn", { consistent: true });
  const bucket = client.bucket("txn");
  await bucket.atomic([
    { type: "get", key: "r" },
    { type: "check", key: "c", ifAbsent: true },
    { type: "set", key: "w", value: "1" },
  ]);
  await bucket.append("log", "entry");
  await expect(bucket.set("w", "2", { ifAbsent: true })).rejects.toThrow();
  const reply = await top({ bucket: "txn" });
  expect(summaryOf(reply)).toEqual({ reads: { r: 1 }, writes: { w: 2, log: 1 } });
  expect([1, 2, 3]).toContain(reply.writes.keys[0]!.leader);
});

test.each([false, true])(
  "modify counts a read and a write (consistent: %s)",
  async (consistent) => {
    const name = `modified-${consistent}`;
    if (consistent) await client.createBucket(name, { consistent });
    await client.bucket(name).modify("k", () => "1");
    expect(summaryOf(await top({ bucket: name }))).toEqual({ reads: { k: 1 }, writes: { k: 1 } });
  },
);

test("a partition key counts the calls of its rows and its row reads", async () => {
  const bucket = client.bucket("chat@rows");
  for (const key of ["a/1", "a/2", "b/1"]) await bucket.set(key, "1");
  await bucket.get("a/1");
  await Array.fromAsync(bucket.scan({ prefix: "a/" }));
  await Array.fromAsync(bucket.scan({}));
  const { reads, writes } = await top({ bucket: "chat@rows" });
  expect([reads.keys, reads.partitionKeys, writes.partitionKeys].map(callsOf)).toEqual([
    { "a/1": 1 },
    { a: 2 },
    { a: 2, b: 1 },
  ]);
});

test("each key of each pipelined Redis command counts once", async () => {
  const socket = createConnection(Number(new URL(nodes[0]!.redisUrl!).port), "127.0.0.1");
  const commands = "SET a 1,INCR a,INCR a,GET a,MGET a b,MULTI,GET b,SET c 1,EXEC,QUIT".split(",");
  socket.resume().write(commands.map((command) => `${command}\r\n`).join(""));
  await once(socket, "close");
  expect(summaryOf(await top({ bucket: "redis0" }))).toEqual({
    reads: { a: 2, b: 2 },
    writes: { a: 3, c: 1 },
  });
});

test("kvctl top escapes keys, and takes a bucket and a limit", async () => {
  const bucket = client.bucket("odd");
  const binary = Uint8Array.of(0xff, 0x41);
  for (const key of ["\x1b[2J", "\x1b[2J", "\x1b[2J", binary, binary, "z"]) await bucket.get(key);
  const args = ["-e", nodes[0]!.address, "top", "--bucket", "odd", "--limit", "2"];
  const { code, stdout } = await kvctl(...args);
  expect(code).toBe(0);
  expect(stdout).toMatch(/50\.0 % .* odd +\\x1b\[2J\n.*33\.3 % .* odd +\\xffA\n\nno writes/);
  const json = JSON.parse((await kvctl(...args, "--json")).stdout);
  expect(json.reads.keys).toMatchObject([{ key: "\x1b[2J" }, { keyBase64: "/0E=" }]);
  expect(await kvctl(...args.slice(0, -1), "0")).toMatchObject({ code: 2 });
  await expect(top({ bucket: "\n" })).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
});

test("kvctl top names a node that is down, and exits 9", async () => {
  await nodes[2]!.close();
  const { code, stdout } = await kvctl("-e", nodes[0]!.address, "top");
  expect(stdout).toContain("! node 3: the node is down or did not answer");
  expect(code).toBe(9);
});

test("kvctl --db shows the in-process reads and writes of a running application", async () => {
  const directory = fixture.path("application");
  const db = await open(directory);
  const keys = Array.from({ length: 100 }, (_, i) => `k${i}`);
  await db.setMany(keys.map((key) => [key, 1] as const));
  for (let i = 0; i < 7; i++) await db.get("k1");
  await db.clear();
  const { reads, writes } = JSON.parse((await kvctl("--db", directory, "top", "--json")).stdout);
  await db.close();
  expect(reads.keys).toMatchObject([{ bucket: "main", key: "k1", calls: 7 }]);
  expect(writes.calls).toBe(200);
  const stopped = await kvctl("--db", directory, "top");
  expect(stopped).toMatchObject({ code: 2, stderr: expect.stringContaining("no process runs") });
});

test("a token that is limited to prefixes sees only its keys, also after a reload", async () => {
  const tokenFile = fixture.path("tokens.json");
  const tokenOf = (name: string) => name.padEnd(43, "0");
  const writeTokens = (...prefixes: string[]) => {
    const grants = { admin: { role: "admin" }, tenant: { role: "read", prefixes } };
    const tokens = Object.entries(grants).map(([name, grant]) => {
      return { name, sha256: createHash("sha256").update(tokenOf(name)).digest("hex"), ...grant };
    });
    writeFileSync(tokenFile, JSON.stringify({ tokens }), { mode: 0o600 });
  };
  writeTokens(":a/");
  const node = await fixture.start("secured", { n: 1, tokenFile });
  await using admin = await connect(node.address, { token: tokenOf("admin") });
  await using tenant = await connect(node.address, { token: tokenOf("tenant") });
  for (const key of ["a/1", "b/1", "b/1"]) await admin.set(key, "1");
  await expect(tenant.get("b/1")).rejects.toMatchObject({ code: "FORBIDDEN" });
  for (const args of [{}, { scopes: null }, { scopes: [{ bucket: "", prefix: "b/" }] }]) {
    const reply = await top(args, tenant);
    expect(summaryOf(reply)).toEqual({ reads: {}, writes: { "a/1": 1 } });
    expect(reply.writes.calls).toBe(1);
  }
  expect(summaryOf(await top({}, admin))).toEqual({ reads: {}, writes: { "b/1": 2, "a/1": 1 } });
  writeTokens(":a/", ":other/");
  node.reload();
  await admin.set("other/1", "1");
  const headers = { Authorization: `Bearer ${tokenOf("tenant")}` };
  const response = await fetch(`http://${node.address}/v1/top`, { headers });
  expect(summaryOf((await response.json()) as TopReply).writes).toEqual({ "a/1": 1, "other/1": 1 });
});
