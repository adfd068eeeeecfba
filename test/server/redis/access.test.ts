/** Tests TLS, tokens, roles and key prefixes on the Redis port. */
import { createHash } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import type { RunningNode } from "../../../src/server/server.ts";
import { SecureCluster } from "../secure-cluster.ts";
import { error, ok } from "./redis-fixture.ts";
import { RespClient } from "./resp-client.mjs";

const cluster = new SecureCluster();
const noPermission = error(/^NOPERM /);
const grants = {
  reader: { role: "read" },
  writer: { role: "write" },
  scoped: { role: "write", prefixes: ["redis0:mine/"] },
  revoked: { role: "write" },
};
const tokenOf = (name: string) => name.padEnd(43, "0");
let node: RunningNode;

function writeTokens(without?: string): void {
  const tokens = Object.entries(grants)
    .filter(([name]) => name !== without)
    .map(([name, grant]) => ({
      name,
      ...grant,
      sha256: createHash("sha256").update(tokenOf(name)).digest("hex"),
    }));
  writeFileSync(join(cluster.base, "tokens.json"), JSON.stringify({ tokens }));
}

async function connect(name?: string, tls = {}): Promise<RespClient> {
  const client = await RespClient.connect(node.redisUrl, { ...cluster.tls, ...tls });
  onTestFinished(() => client.close());
  if (name !== undefined) expect(await client.call("AUTH", tokenOf(name))).toEqual(ok);
  return client;
}

beforeAll(async () => {
  writeTokens();
  node = await cluster.start("n1", { redis: "127.0.0.1:0", redisSplitMulti: true });
});
afterAll(() => cluster.close());

test("every command needs a token first, and a wrong one is refused", async () => {
  expect(node.redisUrl).toMatch(/^rediss:/);
  const client = await connect();
  for (const argv of [["GET", "k"], ["PING"], ["NOPE"], ["MULTI"], ["HELLO", "3"]])
    expect(await client.call(...argv)).toEqual(error(/^NOAUTH /));
  expect(await client.call("AUTH", tokenOf("nobody"))).toEqual(error(/^WRONGPASS /));
  expect(await client.call("AUTH", "reader", tokenOf("writer"))).toEqual(error(/^WRONGPASS /));
  expect(await client.call("HELLO", 3, "AUTH", "writer", tokenOf("writer"))).toMatchObject({
    type: "%",
  });
  expect(await client.call("AUTH", "default", tokenOf("writer"))).toEqual(ok);
  await client.call("RESET");
  expect(await client.call("GET", "k")).toEqual(error(/^NOAUTH /));
});

test("a password may end with the line feed of its token file", async () => {
  expect(await (await connect()).call("AUTH", `${tokenOf("reader")}\n`)).toEqual(ok);
});

test("a command may have 16 KiB before AUTH, and more in the same pipeline after it", async () => {
  const large = "x".repeat(20_000);
  expect(await (await connect()).call("AUTH", large)).toEqual(error(/^ERR Protocol error/));
  const client = await connect();
  const replies = [client.call("AUTH", tokenOf("writer")), client.call("SET", "large", large)];
  expect(await Promise.all(replies)).toEqual([ok, ok]);
});

test("a read token creates a database and runs scripts that only read", async () => {
  const client = await connect("reader");
  await client.call("SELECT", 4);
  expect(await client.call("EVAL", "return redis.call('get', KEYS[1])", 1, "k")).toBeNull();
  expect(await client.call("EVAL", "return redis.call('set', KEYS[1], 1)", 1, "k")).toEqual(
    noPermission,
  );
  for (const argv of [["SET", "k", "v"], ["GETEX", "k"], ["FLUSHALL"], ["SCRIPT", "FLUSH"]])
    expect(await client.call(...argv)).toEqual(noPermission);
  const call = "return redis.call(ARGV[1], KEYS[1], KEYS[2])";
  expect(await client.call("EVAL", call, 2, "a", "b", "mget")).toEqual([null, null]);
  expect(await client.call("EVAL", call, 2, "a", "b", "set")).toEqual(noPermission);
  expect(await client.call("MGET", "a", "b")).toEqual([null, null]);
  expect(await client.call("MSETNX", "a", 1, "b", 2)).toEqual(noPermission);
  expect(await client.call("DBSIZE")).toBe(0);
});

test("a token with key prefixes is checked for all keys before anything is written", async () => {
  const client = await connect("scoped");
  expect(await client.call("SET", "mine/a", "1")).toEqual(ok);
  for (const argv of [
    ["DEL", "mine/a", "theirs"],
    ["MSET", "mine/a", "2", "theirs", "2"],
    ["EVAL", "redis.call('del', KEYS[1]) return redis.call('get', 'theirs')", 1, "mine/a"],
    ["EVAL", "return redis.call('get', 'theirs')", 0],
    ["EVALSHA", "unknown", 1, "theirs"],
    ["WATCH", "theirs"],
    ["WATCH", "mine/a", "theirs"],
    ["RENAME", "mine/a", "theirs"],
    ["ZUNIONSTORE", "theirs", 1, "mine/b"],
    ["EVAL", "redis.call('del', KEYS[1]) redis.call('get', 'theirs')", 2, "mine/a", "mine/b"],
    ["SCAN", 0, "MATCH", "mine/*"],
    ["DBSIZE"],
    ["FLUSHDB"],
  ])
    expect(await client.call(...argv), argv.join(" ")).toEqual(noPermission);
  expect(await client.call("COPY", "mine/a", "mine/copy")).toBe(1);
  expect(await client.call("EXISTS", "mine/a", "mine/copy")).toBe(2);
  expect(await client.call("DEL", "mine/x", "mine/y")).toBe(0);
  expect(await client.call("GET", "mine/a")).toBe("1");
  await client.call("SELECT", 1);
  expect(await client.call("GET", "mine/a")).toEqual(noPermission);
});

test("a channel, or a pattern's literal prefix, is authorized as a key of redis0", async () => {
  const [reader, scoped] = [await connect("reader"), await connect("scoped")];
  const script = "redis.call('publish', ARGV[1], 'm')";
  expect(await reader.call("PUBLISH", "mine/a", "m")).toEqual(noPermission);
  expect(await reader.call("EVAL", script, 0, "mine/a")).toEqual(noPermission);
  for (const name of ["mine/a", "theirs"]) await reader.call("SUBSCRIBE", name);
  for (const name of ["mine/b*", "*b"]) await reader.call("PSUBSCRIBE", name);
  for (const argv of [
    ["PUBLISH", "theirs", "m"],
    ["EVAL", script, 1, "mine/a", "theirs"],
    ["SUBSCRIBE", "mine/a", "theirs"],
    ["PSUBSCRIBE", "mine?*"],
    ["PUBSUB", "NUMSUB", "theirs"],
  ])
    expect(await scoped.call(...argv), argv.join(" ")).toEqual(noPermission);
  await scoped.call("SELECT", 1);
  expect(await scoped.call("PUBSUB", "CHANNELS")).toEqual(["mine/a"]);
  expect(await scoped.call("PUBSUB", "NUMPAT")).toBe(1);
  expect(await scoped.call("EVAL", script, 0, "mine/a")).toBeNull();
  expect(await reader.read()).toEqual(["message", "mine/a", "m"]);
  expect(await scoped.call("PSUBSCRIBE", "mine/*")).toEqual(["psubscribe", "mine/*", 1]);
});

test("a subscriber that changes to a token without its channel is disconnected", async () => {
  const client = await connect("writer");
  await client.call("HELLO", 3);
  await client.call("SUBSCRIBE", "theirs");
  expect(await client.call("AUTH", tokenOf("scoped"))).toEqual(ok);
  await client.closed;
});

test("a client certificate authenticates a connection with its role", async () => {
  const { certificate: cert, key } = await cluster.clientCertificate("ada", "read");
  const client = await connect(undefined, { cert, key });
  expect(await client.call("GET", "absent")).toBeNull();
  expect(await client.call("SET", "absent", "v")).toEqual(noPermission);
});

test("revoking a token closes its connections", async () => {
  const [revoked, kept] = [await connect("revoked"), await connect("writer")];
  writeTokens("revoked");
  node.reload();
  await revoked.closed;
  expect(await kept.call("SET", "k", "v")).toEqual(ok);
});

test("INFO counts keys only for a caller that may read the whole database", async () => {
  const [writer, scoped] = [await connect("writer"), await connect("scoped")];
  await writer.call("SET", "counted", "v");
  await expect.poll(() => writer.call("INFO", "keyspace")).toMatch(/^db0:keys=/m);
  expect(await scoped.call("INFO", "keyspace")).toBe("# Keyspace\r\n");
});

test("a write token creates a database through the client, and a refused write does not", async () => {
  await using reader = await node.client({ token: tokenOf("reader") });
  await expect(reader.bucket("redis8").put("k", "v")).rejects.toMatchObject({ code: "FORBIDDEN" });
  await using writer = await node.client({ token: tokenOf("writer") });
  await writer.bucket("redis9").put("k", "v");
  const buckets = (await writer.buckets()).filter(({ name }) => /^redis[89]$/.test(name));
  expect(buckets).toMatchObject([{ name: "redis9", consistent: true }]);
});
