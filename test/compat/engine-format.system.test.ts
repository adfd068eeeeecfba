/** Tests which databases and node directories of this build the releases can open. */
import { createHash, randomBytes } from "node:crypto";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, describe, expect, onTestFinished, test } from "vitest";
import { openLocalEngine } from "../../native-free-engine/open-local.ts";
import { protocolVersionMax } from "../../src/core/base/protocol-version.ts";
import { connect, type Engine, openEngine, restoreNode } from "../../src/index.ts";
import { kvctlInProcess } from "../cli/run-kvctl.ts";
import { NodeFixture } from "../server/node-fixture.ts";
import { Build } from "./build.mjs";
import { releasedCheckout, releasedVersions, releases } from "./released.mjs";

const world = new NodeFixture();
afterAll(() => world.close());

const keyOf = (index: number) => createHash("md5").update(String(index)).digest("hex");
const largeEntries = (count: number) =>
  Array.from({ length: count }, (_, i) => [keyOf(i), randomBytes(2048).toString("hex")] as const);
const blobFiles = (directory: string) =>
  readdirSync(directory).filter((name) => name.endsWith(".blob"));

function hashFiles(directory: string): Record<string, string> {
  const hash = (name: string) =>
    createHash("md5")
      .update(readFileSync(join(directory, name)))
      .digest("hex");
  return Object.fromEntries(readdirSync(directory).map((name) => [name, hash(name)]));
}

async function owned<T extends { close(): Promise<void> }>(opening: Promise<T>): Promise<T> {
  const opened = await opening;
  onTestFinished(() => opened.close());
  return opened;
}

/** Engine format 2 came with protocol 3. */
const hasFormat2 = (version: string) => releases[version].protocol >= 3;

describe.each(releasedVersions)("release %s", async (version) => {
  const build = new Build(releasedCheckout(version));
  const library = await build.import();
  const engineLibrary = await build.import("./engine");

  /** Reads with gets and a scan, before and after a compaction by the release. */
  async function expectReadable(directory: string, entries: Iterable<readonly [string, string]>) {
    const expected = Object.fromEntries(entries);
    expect(await engineLibrary.verifyEngine(directory)).toMatchObject({ ok: true });
    const engine: Engine = await owned(library.openEngine(directory, { workers: false }));
    for (const isCompacted of [false, true]) {
      if (isCompacted) await engine.compact();
      const scanned: Record<string, string> = {};
      for await (const [key, value] of engine.scan())
        scanned[Buffer.from(key).toString()] = Buffer.from(value).toString();
      expect(scanned).toEqual(expected);
      for (const [key, value] of Object.entries(expected))
        expect(Buffer.from((await engine.get(key))!).toString()).toBe(value);
    }
  }

  if (hasFormat2(version)) {
    test("opens a database with blob files", async () => {
      const directory = world.path(`${version}-blobs`);
      const entries = largeEntries(20);
      const engine = await owned(openEngine(directory, { workers: false }));
      await engine.putMany(entries);
      await engine.flush();
      await engine.close();
      expect(blobFiles(directory)).not.toEqual([]);
      await expectReadable(directory, entries);
    });

    const hasFormat3 = releases[version].protocol >= 4;
    test(
      hasFormat3 ? "opens engine format 3" : "opens engine format 3 only once converted back",
      async () => {
        const directory = world.path(`${version}-format-3`);
        const entries = largeEntries(20);
        const tuning = { listedBlobFilesMax: 0 };
        const engine = await owned(
          openLocalEngine(directory, { workers: false }, undefined, tuning),
        );
        await engine.putMany(entries);
        await engine.flush();
        await engine.close();
        if (hasFormat3) return expectReadable(directory, entries);
        const before = hashFiles(directory);
        await expect(library.openEngine(directory)).rejects.toMatchObject({
          code: "FORMAT_TOO_NEW",
        });
        expect(hashFiles(directory)).toEqual(before);

        const converted = await owned(openEngine(directory, { workers: false, formatVersion: 2 }));
        await converted.compact();
        await converted.close();
        await expectReadable(directory, entries);
      },
    );

    if (releases[version].protocol === protocolVersionMax) {
      test("opens a node's directory, also in offline commands", async () => {
        const name = `${version}-same`;
        const data = world.path(name);
        const node = await world.start(name, { partitions: 2, n: 1 });
        const options = { timeoutMs: 30_000, valueEncoding: "utf8" } as const;
        {
          await using client = await connect(node.address, options);
          await client.set("key", "value");
        }
        await node.close();
        const exported = await build.output(["--db", data, "export"]);
        expect(JSON.parse(exported)).toMatchObject({ key: "key", value: "value" });
        const old = await owned(library.startNode({ data, listen: "127.0.0.1:0" }));
        const client = await owned(connect(old.address, options));
        expect((await client.get("key")).values).toEqual(["value"]);
      });
      return;
    }

    test("refuses a node's directory of a newer protocol, also in offline commands", async () => {
      const name = `${version}-newer`;
      const data = world.path(name);
      await (await world.start(name, { partitions: 2, n: 1 })).close();
      const starting = library.startNode({ data, listen: "127.0.0.1:0" });
      await expect(starting).rejects.toMatchObject({ code: "FORMAT_TOO_NEW" });
      const { stderr } = await build.kvctl(["--db", data, "export", "--json"]);
      expect(JSON.parse(stderr)).toMatchObject({ error: { code: "FORMAT_TOO_NEW" } });
    });
    return;
  }

  test("refuses engine format 2 without changing it, and opens it once converted back", async () => {
    const directory = world.path(`${version}-format-2`);
    const entries = largeEntries(20);
    const engine = await owned(openEngine(directory, { workers: false }));
    await engine.put("small", "in a table of format 1");
    await engine.flush();
    await engine.putMany(entries);
    await engine.flush();
    await engine.close();
    expect(blobFiles(directory)).not.toEqual([]);

    const before = hashFiles(directory);
    for (const attempt of [
      () => library.openEngine(directory),
      () => library.openEngine(directory, { readOnly: true }),
      () => engineLibrary.salvageEngine(directory),
    ]) {
      await expect(attempt()).rejects.toMatchObject({ code: "FORMAT_TOO_NEW" });
      expect(hashFiles(directory)).toEqual(before);
    }

    const converted = await owned(openEngine(directory, { workers: false, formatVersion: 1 }));
    await converted.compact();
    await converted.close();
    expect(blobFiles(directory)).toEqual([]);
    await expectReadable(directory, [...entries, ["small", "in a table of format 1"]]);
  });

  test("opens a database written with formatVersion 1, with split flushes in level 0", async () => {
    const directory = world.path(`${version}-format-1`);
    const limits = { l0Trigger: 8, l0SlowAt: 16, l0StopAt: 32, baseBytes: 1 << 20, growth: 10 };
    const tuning = { limits: { ...limits, tableBytes: 32 << 10 }, idleMs: 3_600_000 };
    const options = { workers: false, formatVersion: 1, compression: "none" } as const;
    const engine = await owned(openLocalEngine(directory, options, undefined, tuning));
    const expected = new Map<string, string>();
    const flushCount = 3;
    for (let round = 0; round <= flushCount; round++) {
      const entries = largeEntries(100 - 10 * round);
      await engine.putMany(entries);
      for (const [key, value] of entries) expected.set(key, value);
      await engine.delete(keyOf(99 - round));
      expected.delete(keyOf(99 - round));
      await (round === 0 ? engine.compact() : engine.flush());
    }
    expect(engine.stats().levels[0]!.tables).toBeGreaterThan(flushCount);
    await engine.close();
    await expectReadable(directory, expected);
  });

  test("opens a node's large values until the last member is upgraded", async () => {
    const [oldName, name] = [`${version}-old`, `${version}-upgraded`];
    const data = world.path(name);
    const startOld = (directory: string, more: object) =>
      owned(library.startNode({ data: directory, listen: "127.0.0.1:0", ...more }));
    const old = await startOld(world.path(oldName), { partitions: 2, n: 2 });
    const restart = { join: [old.address], memtableBytes: 65_536 };
    let node = await world.start(name, restart);
    const client = await owned(connect(node.address, { timeoutMs: 30_000, valueEncoding: "utf8" }));
    const pollStatus = () => expect.poll(() => client.admin("status"));
    await node.joined;
    await pollStatus().toMatchObject({ transfers: 0 });
    const entries = largeEntries(30);
    const write = () =>
      Promise.all(entries.map(([key, value]) => client.set(key, value, { w: 2 })));
    await write();
    await client.admin("checkpoint", { name: "mixed" });
    await node.close();

    // None of the offline commands may convert the directory.
    const restored = world.path(`${version}-restored`);
    await restoreNode({ checkpoint: `${data}-checkpoints/mixed/node-${node.id}`, data: restored });
    expect(blobFiles(restored)).toEqual([]);
    for (const command of ["compact", "salvage"])
      expect(await kvctlInProcess(["--db", data, command])).toMatchObject({ code: 0 });
    expect(blobFiles(data)).toEqual([]);
    const rolledBack = await startOld(data, { listen: node.address });
    await expect
      .poll(() => client.get(entries[0]![0], { r: 2 }))
      .toMatchObject({ values: [entries[0]![1]] });
    await rolledBack.close();

    node = await world.start(name, restart);
    await old.close();
    const last = await world.start(oldName, { listen: old.address, partitions: 2 });
    await pollStatus().toMatchObject({ clusterProtocol: protocolVersionMax, missingLinks: [] });
    await expect.poll(() => write().then(() => blobFiles(data))).not.toEqual([]);
    await client.admin("checkpoint", { name: "upgraded" });
    await Promise.all([node.close(), last.close()]);
    await expect(startOld(data, {})).rejects.toMatchObject({ code: "FORMAT_TOO_NEW" });

    const copy = world.path(`${version}-copy`);
    await restoreNode({ checkpoint: `${data}-checkpoints/upgraded/node-${node.id}`, data: copy });
    expect(await kvctlInProcess(["--db", copy, "compact"])).toMatchObject({ code: 0 });
    expect((await kvctlInProcess(["--db", copy, "stats"])).stdout).toMatch(/^blob files +[1-9]/m);
    const { stdout } = await kvctlInProcess(["--db", copy, "export"]);
    const exported = stdout
      .trim()
      .split("\n")
      .map((line) => JSON.parse(line));
    expect(Object.fromEntries(exported.map(({ key, value }) => [key, value]))).toEqual(
      Object.fromEntries(entries),
    );
  });
});
