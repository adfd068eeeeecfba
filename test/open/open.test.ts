/** `open` within one process. sharing.system.test.ts covers several processes. */

import { chmodSync, existsSync, mkdirSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { connect } from "node:net";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { describe, expect, onTestFinished, test } from "vitest";
import { WebSocketServer } from "ws";
import {
  newHolderRecord,
  readHolderRecord,
  socketCandidates,
  socketPathOf,
} from "../../src/files/directory-holder.ts";
import { type OpenOptions, open, openEngine } from "../../src/index.ts";
import { locationOf } from "../../src/open/location.ts";
import { startNode } from "../../src/server/server.ts";
import { scratch } from "../cli/run-kvctl.ts";
import { contract } from "../runtimes/app/open-contract.mjs";
import { skipOnWindows } from "../support/skips.ts";
import { eventsUntil } from "../support/watch-events.ts";

const node = { partitions: 4 };
const newPath = (): string => join(scratch(), "data");

async function opened(location: string | URL, options: OpenOptions = {}) {
  const db = await open<number>(location, { node, ...options });
  onTestFinished(() => db.close());
  return db;
}

async function started(data: string, seeds: string[] = []) {
  const running = await startNode({ ...node, data, listen: "127.0.0.1:0", join: seeds });
  onTestFinished(() => running.close());
  return running;
}

test.each(Object.entries(contract))("in memory: %s", async (_, check) => {
  await check(await opened(":memory:"));
});

test("the first calls of a new directory need not wait for its key index", async () => {
  const db = await opened(newPath());
  const calls = [db.append("log", 1), db.keys({ prefix: "k", timeoutMs: 10_000 }).toArray()];
  expect(await Promise.all(calls)).toEqual([1, []]);
});

test("close waits for a listing that has begun", async () => {
  const db = await opened(":memory:");
  const calls = Promise.all([db.set("k", 1), db.keys().toArray()]);
  await db.close();
  expect((await calls)[1]).toEqual(["k"]);
});

test("close waits for a count of several pages", async () => {
  const db = await opened(":memory:");
  await db.setMany(Array.from({ length: 2_100 }, (_, i) => [`k${i}`, i] as const));
  // Without a prefix, the count would come from memory.
  const count = db.count({ prefix: "k" });
  const closed = db.close();
  await expect(db.count()).rejects.toMatchObject({ code: "CLOSED" });
  await closed;
  expect(await count).toBe(2_100);
});

describe("locations", () => {
  test.each([
    undefined,
    7400,
    "",
    " ",
    "localhost:7400",
    "127.0.0.1:7400",
    ":7400",
    ":memory",
    "127.0.0.1:7400,127.0.0.1:7401",
    "[::1]:7400",
    "redis://secret@host",
    "sqlite:data",
    "file:data",
    ":MEMORY:",
    "$DATABASE_URL",
    "a\0b",
    new URL("postgres://secret@host"),
  ])("%j is refused, and not quoted", async (location) => {
    const error = await open(location as string).catch((cause) => cause);
    expect(error).toMatchObject({ code: "INVALID_ARGUMENT" });
    expect(error.message).not.toContain("secret");
  });

  test.each([
    ["C:\\db", "directory"],
    ["~/db", "directory"],
    ["./localhost:7400", "directory"],
    ["everwrites://token@a,b", "cluster"],
    ["http://a:7400", "cluster"],
  ])("%s is a %s", (location, kind) => {
    expect(locationOf(location).kind).toBe(kind);
  });

  test("a directory is created with its parents, and keeps its data and versions", async () => {
    const path = join(newPath(), "a b", "c");
    const first = await opened(pathToFileURL(path));
    const { version } = await first.set("k", 1);
    await first.close();
    expect(readdirSync(path).filter((name) => name.startsWith("LOCK"))).toEqual([]);
    expect(await (await opened(path)).get("k")).toMatchObject({ value: 1, version });
  });

  test("each database in memory is new", async () => {
    await (await opened(":memory:")).set("k", 1);
    expect(await (await opened(":memory:")).has("k")).toBe(false);
  });

  test("a database in memory flushes and compacts", async () => {
    const db = await opened(":memory:", { node: { memtableBytes: 64 << 10 } });
    const entries = Array.from({ length: 300 }, (_, i) => [`k${i}`, `${i}`.repeat(900)] as const);
    await db.setMany<never>(entries as never);
    expect(
      Object.fromEntries((await db.scan().toArray()).map(([k, { value }]) => [k, value])),
    ).toEqual(Object.fromEntries(entries));
  });

  test.each([0o755, 0o700])("an engine's directory of mode %d is refused", async (mode) => {
    const path = newPath();
    const engine = await openEngine(path, { workers: false });
    await engine.put("key", "value");
    await engine.close();
    chmodSync(path, mode);
    await expect(open(path)).rejects.toMatchObject({
      code: "DATA_DIR_INVALID",
      message: expect.stringContaining("kvctl --db OLD export"),
    });
  });

  test("a stopped member of a larger cluster is refused, with the cluster's URL", async () => {
    const path = newPath();
    const first = await started(newPath());
    const second = await started(path, [first.address]);
    await second.close();
    await expect(open(path)).rejects.toMatchObject({
      code: "DATA_DIR_INVALID",
      message: expect.stringContaining(`everwrite://${first.address},${second.address}`),
    });
  });
});

describe("options", () => {
  test.each([
    [{ buckets: "a" }, "INVALID_ARGUMENT"],
    [{ bucket: "" }, "INVALID_ARGUMENT"],
    [{ valueEncoding: "yaml" }, "INVALID_ARGUMENT"],
    [{ node: "fast" }, "INVALID_ARGUMENT"],
    [{ node: { data: "other" } }, "INVALID_ARGUMENT"],
    [{ node: { join: ["127.0.0.1:1"] } }, "CONFIG_INVALID"],
    [{ node: { durability: "never" } }, "CONFIG_INVALID"],
  ])("%j fails with %s, and creates nothing", async (options, code) => {
    const path = newPath();
    await expect(open(path, options as OpenOptions)).rejects.toMatchObject({ code });
    expect(existsSync(path)).toBe(false);
  });

  test("a database in memory refuses to join a cluster", async () => {
    const opening = open(":memory:", { node: { join: ["127.0.0.1:1"] } });
    await expect(opening).rejects.toThrow("open does not join a cluster");
  });

  test("an ordinary bucket is refused, and a consistent one keeps its properties", async () => {
    const path = newPath();
    const { client } = await opened(path);
    await client.createBucket("cache", { resolver: "lww" });
    await client.createBucket("sessions", { consistent: true, ttlMs: 60_000 });
    await expect(open(path, { bucket: "cache" })).rejects.toMatchObject({ code: "BUCKET_EXISTS" });
    const sessions = await opened(path, { bucket: "sessions" });
    await sessions.set("k", 1);
    expect(await sessions.ttl("k")).toBeLessThanOrEqual(60_000);
  });

  test("node.listen adds the console and the HTTP API", async () => {
    const db = await opened(newPath(), { node: { ...node, listen: "127.0.0.1:0" } });
    await db.set("k", 7);
    const { nodes } = (await db.client.admin("status")) as { nodes: { address: string }[] };
    const response = await fetch(`http://${nodes[0]!.address}/v1/kv/k?bucket=main`);
    expect(await response.text()).toBe("7");
  });
});

describe("a shared directory", () => {
  test("calls and a watch continue while each holder closes in turn", async () => {
    const path = join(newPath(), "long".repeat(30));
    const [first, second, last] = [await opened(path), await opened(path), await opened(path)];
    const watch = last.watch({ key: "done" });
    await eventsUntil(watch, "ready");
    let isClosing = true;
    let count = 0;
    const writers = Array.from({ length: 4 }, async () => {
      for (; isClosing; count++) await last.increment("n");
    });
    for (const db of [first, second]) {
      await db.increment("n");
      await db.close();
    }
    isClosing = false;
    await Promise.all(writers);
    await last.set("done", 1);
    expect(await last.getNumber("n")).toBe(count + 2);
    // The watch is stale while a slow successor starts.
    expect((await eventsUntil(watch, "put done 1")).join()).toMatch(
      /^(stale,(ready,)?)*put done 1$/,
    );
  });

  test("concurrent first opens create one database", async () => {
    const path = newPath();
    const all = await Promise.all([1, 2, 3].map(() => opened(path)));
    expect((await Promise.all(all.map((db) => db.increment("n")))).sort()).toEqual([1, 2, 3]);
  });

  test("an opener uses a node that startNode runs, and succeeds it", async () => {
    const path = newPath();
    const running = await started(path);
    const db = await opened(path);
    await db.set("k", 1);
    await running.close();
    expect(await db.increment("k")).toBe(2);
  });

  test("an opener of a larger cluster's member waits for that member's restart", async () => {
    const path = newPath();
    const { address } = await started(newPath());
    const member = await started(path, [address]);
    const db = await opened(path);
    await db.set("k", 1);
    await member.close();
    await expect(db.get("k", { timeoutMs: 200 })).rejects.toThrow("has stopped");
    await started(path, [address]);
    expect(await db.getNumber("k", { timeoutMs: 20_000 })).toBe(1);
  });

  test("an idle opener leaves the directory to a node that restarts", async () => {
    const path = newPath();
    const running = await started(path);
    const db = await opened(path);
    await running.close();
    // No event shows that an opener stays idle. Its first reconnection would be due within 50 ms.
    await sleep(200);
    await started(path);
    expect(await db.increment("k")).toBe(1);
  });

  test("a takeover does not recreate a deleted directory", async () => {
    const path = newPath();
    const [first, second] = [await opened(path), await opened(path)];
    await first.close();
    rmSync(path, { recursive: true });
    await expect(second.get("k")).rejects.toMatchObject({ code: "DATA_DIR_INVALID" });
    const watch = second.watch({ prefix: "" });
    await expect(watch.next()).rejects.toMatchObject({ code: "DATA_DIR_INVALID" });
    expect(existsSync(path)).toBe(false);
  });

  test(
    "close rejects if the directory was deleted after a write",
    skipOnWindows("open files cannot be deleted"),
    async () => {
      const path = newPath();
      const db = await open(path);
      await db.set("k", 1);
      rmSync(path, { recursive: true });
      await expect(db.close()).rejects.toMatchObject({ name: "ClusterError", code: "LOG_FAILED" });
    },
  );

  test("a directory from git, with only a placeholder, opens", async () => {
    const path = newPath();
    mkdirSync(path, { mode: 0o755 });
    writeFileSync(join(path, ".gitkeep"), "");
    expect(await (await opened(path)).increment("k")).toBe(1);
  });

  test("an opener's invalid setting fails at once, although another runs the node", async () => {
    const path = newPath();
    await opened(path);
    await expect(open(path, { node: { n: 0 } })).rejects.toMatchObject({ code: "CONFIG_INVALID" });
  });

  test("a copied record does not lead to the original's socket", () => {
    const [original, copy] = [scratch(), scratch()];
    const record = newHolderRecord(original, socketCandidates().at(-1)!);
    for (const path of [original, copy])
      writeFileSync(join(path, "LOCK-holder"), JSON.stringify(record));
    expect([original, copy].map(readHolderRecord)).toEqual([record, undefined]);
  });

  test("port 0 picks a free port for a directory that has never had one", async () => {
    const path = newPath();
    await (await opened(path)).close();
    const running = await started(path);
    expect(running.address).not.toMatch(/:7400$/);
    expect(await (await opened(`everwrite://${running.address}`)).increment("k")).toBe(1);
  });

  test("the holder refuses a caller without the secret", async () => {
    const path = newPath();
    await opened(path);
    const socket = socketPathOf(path, readHolderRecord(path)!.socket);
    onTestFinished(socket.release);
    const request = [
      "GET / HTTP/1.1",
      ...["Host: localhost", "Connection: Upgrade", "Upgrade: websocket"],
      ...["Sec-WebSocket-Version: 13", `Sec-WebSocket-Key: ${"A".repeat(22)}==`],
      "Sec-WebSocket-Protocol: everwrite.client.8\r\n\r\n",
    ];
    const stream = connect({ path: socket.path });
    stream.write(request.join("\r\n"));
    expect(await text(stream)).toMatch(/^HTTP\/1.1 403 /);
  });

  test("an opener sends nothing to a listener without the secret", async () => {
    const path = scratch();
    const socket = socketCandidates().at(-1)!;
    const server = createServer().listen(socket);
    onTestFinished(() => void server.close());
    const counts = { connections: 0, messages: 0 };
    new WebSocketServer({ server }).on("connection", (connection) => {
      counts.connections += 1;
      connection.on("error", () => {}).on("message", () => counts.messages++);
    });
    writeFileSync(join(path, "LOCK-holder"), JSON.stringify(newHolderRecord(path, socket)));
    await expect(open(path, { timeoutMs: 500 })).rejects.toMatchObject({ code: "NO_ENDPOINT" });
    expect([counts.connections > 0, counts.messages]).toEqual([true, 0]);
  });
});
