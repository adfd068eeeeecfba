/** `open` with `readOnly`. read-only.system.test.ts covers mounts, other users and kvctl. */
import {
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { basename, join } from "node:path";
import { setImmediate } from "node:timers/promises";
import { describe, expect, onTestFinished, test } from "vitest";
import { type Database, type OpenOptions, open, openEngine } from "../../src/index.ts";
import { startNode } from "../../src/server/server.ts";
import { scratch } from "../cli/run-kvctl.ts";
import { directoryContents } from "../support/directory-contents.ts";
import { root } from "../support/root.ts";

const node = { partitions: 4 };
const newPath = (): string => join(scratch(), "data");
const refusal = { name: "ClusterError", code: "READ_ONLY", applied: "no" };

async function opened(location: string, options: OpenOptions = { node }) {
  const db = await open(location, options);
  onTestFinished(() => db.close());
  return db;
}

const reader = (location: string, bucket?: string) => opened(location, { readOnly: true, bucket });

async function write(path: string, entries: Record<string, unknown>): Promise<string> {
  await using db = await open(path, { node });
  await db.setMany(Object.entries(entries));
  return path;
}

async function contentOf(db: Database): Promise<object> {
  return Object.fromEntries((await db.scan().toArray()).map(([key, { value }]) => [key, value]));
}

/** Hides the holder's socket, as its record's mode does from another user. */
function hideHolder(path: string): void {
  rmSync(join(path, "LOCK-holder"));
}

/** Copies an open database without its lock and socket, which makes `to` a directory without a holder. */
function copyFiles(from: string, to: string): void {
  const filter = (file: string): boolean => !basename(file).startsWith("LOCK");
  cpSync(from, to, { recursive: true, filter });
}

function copyFixture(name: string): string {
  const path = newPath();
  cpSync(join(root, "test/compat/fixtures/0.5.0", name), path, { recursive: true });
  return path;
}

const locations: Record<string, () => Promise<string>> = {
  memory: async () => ":memory:",
  "a closed directory": () => write(newPath(), { k: 1 }),
  "a directory with a holder": async () => {
    const path = newPath();
    await (await opened(path)).set("k", 1);
    return path;
  },
  "a cluster": async () => {
    const running = await startNode({ ...node, n: 1, data: newPath(), listen: "127.0.0.1:0" });
    onTestFinished(() => running.close());
    return write(`everwrite://${running.address}`, { k: 1 });
  },
};

test.each(Object.entries(locations))("%s refuses writes and serves reads", async (name, locate) => {
  const db = await reader(await locate());
  const { client } = db;
  const writes = [
    db.set("k", 2),
    db.delete("k"),
    db.setMany([["k", 2]]),
    db.deleteMany(["k"]),
    db.clear(),
    db.clear({ prefix: "none/" }),
    db.expire("k", 1),
    db.modify("k", () => expect.unreachable()),
    db.increment("k"),
    db.patch("k", { a: 1 }),
    db.atomic([
      { type: "get", key: "k" },
      { type: "delete", key: "k" },
    ]),
    client.put("k", 2),
    client.putSiblings("k", [{ value: 2 }]),
    client.update("k", () => expect.unreachable()),
    client.session().put("k", 2),
    client.bucket("main").set("k", 2),
    client.createBucket("other"),
    client.setBucket("main", {}),
    client.dropBucket("main"),
    ...["compact", "checkpoint", "scrub", "leave", "unknown"].map((one) => client.admin(one)),
  ];
  const errors = await Promise.all(writes.map((call) => call.catch((error: unknown) => error)));
  expect(errors).toMatchObject(writes.map(() => refusal));

  const value = name === "memory" ? undefined : 1;
  expect(await contentOf(db)).toEqual({ k: value });
  expect(await db.count()).toBe(value ?? 0);
  expect((await db.get("k")).value).toBe(value);
  expect(await db.ttl("k")).toBe(value && Number.POSITIVE_INFINITY);
  const checked = db.atomic([
    { type: "get", key: "k" },
    { type: "check", key: "none", ifAbsent: true },
  ]);
  expect(await checked).toMatchObject([{ value }, {}]);
  expect(await client.admin("status")).toMatchObject({ nodes: [{ live: true }] });
  expect(await client.admin("stats")).toMatchObject({ node: 1 });
  for await (const event of db.watch({ prefix: "" })) if (event.type === "ready") break;
});

describe("an open that fails", () => {
  test("creates no directory and no database", async () => {
    const path = newPath();
    const missing = { code: "DATA_DIR_INVALID", message: expect.stringContaining("no database") };
    await expect(reader(path)).rejects.toMatchObject(missing);
    expect(existsSync(path)).toBe(false);
    mkdirSync(path);
    await expect(reader(path)).rejects.toMatchObject(missing);
    expect(readdirSync(path)).toEqual([]);
    await (await openEngine(path)).close();
    await expect(reader(path)).rejects.toMatchObject(missing);
  });

  test.each(Object.keys(locations).slice(1))("creates no bucket in %s", async (name) => {
    const location = await locations[name]!();
    await expect(reader(location, "mian")).rejects.toMatchObject({ code: "BUCKET_UNKNOWN" });
    expect(await (await reader(location)).client.buckets()).toMatchObject([{ name: "main" }]);
  });

  test.each([{ readOnly: "yes" }, { readOnly: true, node: { listen: "127.0.0.1:0" } }])(
    "names the invalid option in %j",
    async (options) => {
      await expect(open(newPath(), options as OpenOptions)).rejects.toMatchObject({
        code: "INVALID_ARGUMENT",
        message: expect.stringContaining("readOnly"),
      });
    },
  );
});

describe("a directory of 0.5.0", () => {
  test.each(["open-closed", "open-killed"])(
    "%s serves several readers, unchanged",
    async (name) => {
      const path = copyFixture(name);
      const before = directoryContents(path);
      const readers = await Promise.all([reader(path), reader(path)]);
      for (const db of readers) {
        const content = await contentOf(db);
        expect(content).toMatchObject({ "account/a": 7, "account/b": 13, hits: 42 });
        expect(content).not.toHaveProperty("session");
        expect(await db.has("daily-hits")).toBe(false);
        await db.close();
      }
      expect(directoryContents(path)).toEqual(before);
    },
  );

  test.each([
    ["transaction-locked", { a: "10", b: "10", c: "10" }],
    ["transaction-committed", { a: "7", b: "13", d: "new" }],
  ])("%s shows all of the transaction or none", async (name, expected) => {
    const path = copyFixture(name);
    const before = directoryContents(path);
    const db = await opened(path, { readOnly: true, bucket: "accounts", valueEncoding: "utf8" });
    expect(await contentOf(db)).toEqual(expected);
    await db.close();
    expect(directoryContents(path)).toEqual(before);
  });
});

describe("beside a writer", () => {
  test("a reader sees each writer that starts later, running or closed", async () => {
    const path = await write(newPath(), { k: 1 });
    const db = await reader(path);
    expect((await db.get("k")).value).toBe(1);
    await write(path, { k: 2 });
    expect(await contentOf(db)).toEqual({ k: 2 });
    const writer = await opened(path);
    await writer.set("k", 3);
    expect((await db.get("k")).value).toBe(3);
    await writer.set("k", 4);
    await writer.close();
    expect((await db.get("k")).value).toBe(4);
  });

  test("a reader that cannot reach the holder returns no stale value", async () => {
    const path = newPath();
    const writer = await opened(path, { node: { ...node, memtableBytes: 1 << 20 } });
    hideHolder(path);
    const db = await reader(path);
    let acknowledged = await writer.increment("n");
    let isDone = false;
    const writing = (async () => {
      while (!isDone) {
        await writer.set("large", "x".repeat(100_000));
        acknowledged = await writer.increment("n");
      }
    })();
    const read = async (): Promise<void> => {
      for (let i = 0; i < 4; i++) {
        const least = acknowledged;
        expect(await db.getNumber("n")).toBeGreaterThanOrEqual(least);
      }
    };
    await Promise.all([read(), read(), read()]).finally(() => {
      isDone = true;
    });
    await writing;
    for (const value of [1, 2]) {
      await writer.set("k", value);
      expect((await db.get("k")).value).toBe(value);
    }
  });

  test("a watch yields the writes of a later writer", async () => {
    const path = await write(newPath(), { a: 1, b: 1 });
    const state = new Map<string, unknown>();
    let writing: Promise<void> | undefined;
    const change = async (): Promise<void> => {
      await using writer = await open(path);
      await writer.delete("a");
      await writer.set("b", 2);
    };
    for await (const event of (await reader(path)).watch({ prefix: "" })) {
      if (event.type === "reset") state.clear();
      if (event.type === "put") state.set(event.key, event.value);
      if (event.type === "delete") state.delete(event.key);
      if (event.type === "ready") writing ??= change();
      if (state.get("b") === 2 && !state.has("a")) break;
    }
    await writing;
    expect([...state]).toEqual([["b", 2]]);
  });

  test("a watch does not go back to a transaction that an outdated view has finished", async () => {
    const [source, path, later] = [newPath(), newPath(), newPath()];
    const writer = await opened(source);
    const keys = ["a", "b", "c"];
    const addOne = () => writer.atomic(keys.map((key) => ({ type: "increment", key })));
    await addOne();
    // This read waits for the unlocks, so the next change of the WAL locks the key "a".
    await writer.getMany(keys);
    const wal = () => readFileSync(join(source, "000001.log"));
    const unlocked = wal();
    const adding = addOne();
    while (wal().equals(unlocked)) await setImmediate();
    copyFiles(source, path);
    await adding;
    await addOne();
    await writer.getMany(keys);
    copyFiles(source, later);

    const db = await reader(path);
    // This read keeps the first view open until that view has finished the transaction.
    const locked = db.getNumber("a");
    await db.get("other");
    copyFiles(later, path);
    const values = new Set<unknown>();
    for await (const event of db.watch({ key: "a" })) {
      if (event.type !== "put") continue;
      if (values.size === 0) await writer.set("a", 4).then(() => copyFiles(source, path));
      if (values.add(event.value).has(4)) break;
    }
    await locked;
    expect([...values]).toEqual([3, 4]);
  });

  test("every kind of read sees the last write of a holder that it cannot reach", async () => {
    const path = newPath();
    const writer = await opened(path);
    hideHolder(path);
    const db = await reader(path);
    const reads: (() => Promise<unknown>)[] = [
      async () => (await db.get("n")).value,
      async () => (await db.getMany(["n"]))[0]!.value,
      async () => (await db.atomic([{ type: "get", key: "n" }]))[0].value,
      async () => (await db.scan().toArray())[0]![1].value,
      () => db.getNumber("n"),
      () => db.client.bucket("ordinary").getNumber("n"),
      () => db.client.bucket("ordinary").count(),
    ];
    for (const [i, read] of reads.entries()) {
      await writer.increment("n");
      await writer.client.bucket("ordinary").increment("n");
      if (i > 0) await writer.client.bucket("ordinary").set(`${i}`, 1);
      expect(await read()).toBe(i + 1);
    }
  });

  test("a reader of a replaced database fails", async () => {
    const path = await write(newPath(), { k: 1 });
    const db = await reader(path);
    rmSync(path, { recursive: true });
    await write(path, { k: 2 });
    await expect(db.get("k")).rejects.toMatchObject({ code: "DATA_DIR_INVALID" });
  });

  test("a reader of a replaced database fails while the new one has a holder", async () => {
    const path = await write(newPath(), { k: 1 });
    const db = await reader(path);
    rmSync(path, { recursive: true });
    await opened(path);
    await expect(db.get("k")).rejects.toMatchObject({
      code: "DATA_DIR_INVALID",
      message: expect.stringContaining("deleted or replaced; open it again"),
    });
  });
});

test("a damaged value fails every read, and its file stays", async () => {
  const path = newPath();
  {
    await using db = await open(path, { node });
    await db.set("k", "value ".repeat(1_000));
    await db.client.admin("compact");
  }
  for (const name of readdirSync(path).filter((one) => one.endsWith(".blob"))) {
    const bytes = readFileSync(join(path, name));
    bytes[bytes.length >> 1]! ^= 1;
    writeFileSync(join(path, name), bytes);
  }
  const before = directoryContents(path);
  const db = await reader(path);
  for (let i = 0; i < 2; i++) {
    await expect(db.get("k")).rejects.toMatchObject({ code: "CORRUPTION" });
    await expect(contentOf(db)).rejects.toMatchObject({ name: "ClusterError" });
  }
  await db.close();
  expect(directoryContents(path)).toEqual(before);
});
