/** Damages a directory of `open`. No damaged key may read as absent until its loss is accepted. */
import {
  chmodSync,
  cpSync,
  existsSync,
  mkdtempSync,
  readdirSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, test } from "vitest";
import { openLocalEngine } from "../../native-free-engine/open-local.ts";
import { type Client, type Database, open, type Status } from "../../src/index.ts";
import { keyOf } from "../../src/model/base/key.ts";
import { encodeIndexKey, kindData, metaKey } from "../../src/store/encoding/keyspace.ts";
import { invalidateKeyIndex } from "../../src/store/state/key-index.ts";
import { kvctlInProcess, scratch } from "../cli/run-kvctl.ts";
import {
  type Damage,
  damageNewest,
  deleteFile,
  flipBit,
  sortKeys,
  writeTables,
  zeroSectors,
} from "../support/damaged-directory.ts";
import { longOnly, sized } from "../support/test-size.ts";

const keyCount = sized({ short: 600, long: 25_000 });
const options = {
  valueEncoding: "utf8",
  node: { partitions: 8, memtableBytes: 1 << 20, durability: "os" },
} as const;
const corruption = {
  code: "CORRUPTION",
  message: expect.stringMatching(/backup.*verify --accept-loss.*salvage/),
};
const [table, blob] = [/\.sst$/, /\.blob$/];

const templates = mkdtempSync(join(tmpdir(), "everwrite-damage-"));
afterAll(() => rmSync(templates, { recursive: true }));

/** The newest table overwrites or deletes an older table's keys, except `unchanged`. The WAL has the key "new". */
async function createDirectory(valueBytes = 100, unchanged: readonly string[] = []) {
  const keys = Array.from({ length: keyCount }, (_, i) => `key ${i}`);
  const expected = new Map(
    keys.map((key, i) => [key, i % 10 === 0 ? undefined : key.padEnd(valueBytes, ".")]),
  );
  // Tests with the same arguments get copies of one directory.
  const template = join(templates, [valueBytes, ...unchanged].join("-"));
  const change = async (write: (db: Database<string>) => Promise<unknown>[]): Promise<void> => {
    await using db = await open<string>(template, { ...options, node: { partitions: 8 } });
    await Promise.all(write(db));
  };
  if (!existsSync(template)) {
    await change((db) => [...keys, ...unchanged].map((key) => db.set(key, "old")));
    await writeTables(template, "compact");
    await change((db) =>
      [...expected].map(([key, value]) => (value ? db.set(key, value) : db.delete(key))),
    );
    await writeTables(template, "flush");
    await change((db) => [db.set("new", "value")]);
  }
  const path = join(scratch(), "data");
  cpSync(template, path, { recursive: true });
  chmodSync(path, 0o700);
  expected.set("new", "value");
  for (const key of unchanged) expected.set(key, "old");
  return { path, expected, kvctl: (...args: string[]) => kvctlInProcess(["--db", path, ...args]) };
}

/** Scrubs the files, and waits until the damaged ones are quarantined. */
async function quarantine(db: Pick<Client, "admin">): Promise<Status["damagedTables"]> {
  await db.admin("scrub", {});
  const isSettled = async (): Promise<boolean> => {
    const { nodes } = (await db.admin("scrub-progress", {})) as {
      nodes: { isRunning: boolean; damagedTables: { hasNoReplica?: boolean }[] }[];
    };
    return nodes.every(
      (one) => !one.isRunning && one.damagedTables.every((file) => file.hasNoReplica),
    );
  };
  await expect.poll(isSettled).toBe(true);
  return ((await db.admin("status")) as Status).damagedTables;
}

test.each<[string, RegExp, Damage]>([
  ["a flipped bit in a table", table, flipBit(0.5)],
  ...longOnly<[string, RegExp, Damage]>(["zeroed blocks in a table", table, zeroSectors(0.5)]),
  ["a truncated table", table, (bytes) => bytes.subarray(0, bytes.length >> 1)],
  ["a missing table", table, deleteFile],
  ["a flipped bit in a blob file", blob, flipBit(0.5)],
  ...longOnly<[string, RegExp, Damage]>(["zeroed blocks in a blob file", blob, zeroSectors(0.5)]),
  ...longOnly<[string, RegExp, Damage]>(["a missing blob file", blob, deleteFile]),
])("after %s, damaged keys fail until their loss is accepted", async (_, pattern, damage) => {
  const { path, expected, kvctl } = await createDirectory(pattern === blob ? 2_000 : 100);
  const file = damageNewest(path, pattern, damage);
  let damaged: string[];
  {
    await using db = await open<string>(path, options);
    expect(await sortKeys(db, expected)).toMatchObject({ absent: [], wrong: [] });
    expect(await quarantine(db.client)).toMatchObject([
      { file, state: "detected", hasNoReplica: true },
    ]);
    const sorted = await sortKeys(db, expected);
    expect(sorted).toMatchObject({ absent: [], wrong: [] });
    damaged = sorted.damaged;
    expect(damaged).not.toEqual([]);
    expect(damaged).not.toContain("new");
    await expect(db.count()).rejects.toMatchObject(corruption);
    for (const [i, key] of sorted.intact.entries())
      expected.set(key, i % 2 ? "changed" : undefined);
    await Promise.all(
      sorted.intact.map((key, i) => (i % 2 ? db.set(key, "changed") : db.delete(key))),
    );
  }
  await writeTables(path, "compact");
  expect(await kvctl("verify")).toMatchObject({ code: 1, stdout: expect.stringContaining(file) });
  {
    await using db = await open<string>(path, options);
    expect(await sortKeys(db, expected)).toMatchObject({ damaged, absent: [], wrong: [] });
  }
  expect(await kvctl("verify", "--accept-loss")).toMatchObject({ code: 0 });
  expect(await kvctl("verify")).toMatchObject({ code: 0 });
  await using db = await open<string>(path, options);
  const absent = damaged.filter((key) => expected.get(key) !== undefined);
  expect(await sortKeys(db, expected)).toMatchObject({ damaged: [], absent, wrong: [] });
  await db.set(absent[0]!, "again", { ifAbsent: true });
  const liveCount = [...expected.values()].filter((value) => value !== undefined).length;
  expect(await db.count()).toBe(liveCount - absent.length + 1);
});

test.each<[string, RegExp[], Damage]>([
  ...longOnly<[string, RegExp[], Damage]>(
    ["a missing table", [table], deleteFile],
    ["a missing blob file", [blob], deleteFile],
  ),
  ["a missing table and its blob file", [table, blob], deleteFile],
  ["a flipped bit", [table], flipBit(0.5)],
])("after %s, putting the file back restores every key", async (_, patterns, damage) => {
  const { path, expected, kvctl } = await createDirectory(patterns.includes(blob) ? 2_000 : 100, [
    "a",
    "b",
    "c",
  ]);
  cpSync(path, `${path}.copy`, { recursive: true });
  const files = patterns.map((pattern) => damageNewest(path, pattern, damage));
  {
    await using db = await open<string>(path, options);
    await quarantine(db.client);
    const { intact, damaged } = await sortKeys(db, expected);
    expect(damaged).not.toEqual([]);
    for (const [i, key] of intact.entries()) expected.set(key, i % 2 ? "changed" : undefined);
    await Promise.all(intact.map((key, i) => (i % 2 ? db.set(key, "changed") : db.delete(key))));
  }
  await writeTables(path, "compact");
  for (const file of files) writeFileSync(join(path, file), "another incomplete copy");
  {
    await using db = await open<string>(path, options);
    expect(await sortKeys(db, expected)).toMatchObject({ absent: [], wrong: [] });
  }
  for (const file of files) cpSync(join(`${path}.copy`, file), join(path, file));
  {
    await using db = await open<string>(path, options);
    expect(await sortKeys(db, expected)).toMatchObject({ damaged: [], absent: [], wrong: [] });
    expect(await db.count()).toBe([...expected.values()].filter(Boolean).length);
  }
  expect(await kvctl("verify")).toMatchObject({ code: 0 });
  const kept = existsSync(join(path, "lost")) ? readdirSync(join(path, "lost")) : [];
  expect(kept.filter((name) => !files.includes(name))).toEqual([]);
});

test("a file that is put back after further damage restores no older value", async () => {
  const { path, expected } = await createDirectory();
  cpSync(path, `${path}.copy`, { recursive: true });
  const first = damageNewest(path, table, flipBit(0.5));
  {
    await using db = await open<string>(path, options);
    await quarantine(db.client);
    const { intact } = await sortKeys(db, expected);
    for (const key of intact) expected.set(key, "changed");
    await Promise.all(intact.map((key) => db.set(key, "changed")));
  }
  await writeTables(path, "flush");
  const second = damageNewest(path, table, (bytes) => {
    writeFileSync(`${path}.second`, bytes);
    return undefined;
  });
  await (await open(path, options)).close();
  cpSync(join(`${path}.copy`, first), join(path, first));
  cpSync(`${path}.second`, join(path, second));
  await using db = await open<string>(path, options);
  expect(await sortKeys(db, expected)).toMatchObject({ absent: [], wrong: [] });
});

test("every call that needs a damaged key fails, and changes nothing", async () => {
  const { path, expected, kvctl } = await createDirectory();
  damageNewest(path, table, flipBit(0.5));
  await using db = await open<string>(path, options);
  await quarantine(db.client);
  const key = (await sortKeys(db, expected)).damaged.find((one) => expected.get(one))!;
  const calls = {
    get: () => db.get(key),
    has: () => db.has(key),
    ttl: () => db.ttl(key),
    getMany: () => db.getMany(["new", key]),
    scan: () => db.scan().toArray(),
    reverseKeys: () => db.keys({ reverse: true }).toArray(),
    count: () => db.count({ prefix: key }),
    ifAbsent: () => db.set(key, "value", { ifAbsent: true }),
    set: () => db.set(key, "value"),
    delete: () => db.delete(key),
    expire: () => db.expire(key, 1_000),
    modify: () => db.modify(key, () => "value"),
    patch: () => db.patch(key, { field: 1 }, { valueEncoding: "json" }),
    increment: () => db.increment(key),
    atomic: () =>
      db.atomic([
        { type: "set", key: "new", value: "changed" },
        { type: "set", key, value: "value" },
      ]),
    watchKey: async () => {
      for await (const event of db.watch({ key })) if (event.type === "ready") return;
    },
    watchPrefix: async () => {
      for await (const event of db.watch({ prefix: "key" })) if (event.type === "ready") return;
    },
  };
  for (const [name, call] of Object.entries(calls))
    await expect(call(), name).rejects.toMatchObject(corruption);
  expect(await db.keys({ prefix: "new" }).toArray()).toEqual(["new"]);
  expect(await sortKeys(db, expected)).toMatchObject({ absent: [], wrong: [] });
  for (const args of [["export"], ["scan"], ["get", key], ["backup", "create", `${path}.backup`]])
    expect(await kvctl(...args), args[0]).toMatchObject({
      code: 1,
      stderr: expect.stringContaining("CORRUPTION"),
    });
});

test("new keys are absent and writable, through compactions of the damaged table", async () => {
  const { path, expected } = await createDirectory();
  damageNewest(path, table, zeroSectors(0.4));
  // The 30 rounds fill the memtable at least 7 times.
  await using db = await open<string>(path, {
    ...options,
    node: { ...options.node, memtableBytes: 1 << 17 },
  });
  await quarantine(db.client);
  const { damaged } = await sortKeys(db, expected);
  for (let round = 0; round < 30; round++) {
    const keys = Array.from({ length: 64 }, (_, i) => `round ${round} ${i}`);
    await Promise.all(keys.map((key) => db.set(key, key.padEnd(500), { ifAbsent: true })));
  }
  expect(await sortKeys(db, expected)).toMatchObject({ damaged, absent: [], wrong: [] });
});

test.each([
  ["its footer", flipBit(-20)],
  ["its block index or Bloom filter", flipBit(-900)],
])("damage to a table loses no key if it is in %s", async (_, damage) => {
  const { path, expected } = await createDirectory();
  await writeTables(path, "compact");
  damageNewest(path, table, damage);
  await using db = await open<string>(path, options);
  expect(await quarantine(db.client)).toEqual([]);
  expect((await sortKeys(db, expected)).intact).toHaveLength(expected.size);
  expect(await db.count()).toBe(0.9 * keyCount + 1);
});

test("a listing of keys fails if many blocks are lost", async () => {
  const { path, expected } = await createDirectory();
  await writeTables(path, "compact");
  damageNewest(path, table, (bytes) => bytes.fill(0, bytes.length >> 1, bytes.length - 2_000));
  await using db = await open<string>(path, options);
  await quarantine(db.client);
  expect(await sortKeys(db, expected)).toMatchObject({ absent: [], wrong: [] });
  await expect(db.keys().toArray()).rejects.toMatchObject(corruption);
});

test.each<[string, Damage, boolean]>([
  ["a flipped bit", flipBit(0.5), false],
  ["a flipped bit", flipBit(0.5), true],
  ["damaged metadata and data", (bytes) => bytes.fill(0, 0, 12_000), false],
  ["a missing table", deleteFile, false],
  ["a missing table", deleteFile, true],
])("salvage makes the directory usable after %s (%#)", async (_, damage, isQuarantined) => {
  const { path, expected, kvctl } = await createDirectory();
  damageNewest(path, table, damage);
  if (isQuarantined) {
    await using db = await open<string>(path, options);
    await quarantine(db.client);
  }
  expect(await kvctl("salvage")).toMatchObject({ code: 9 });
  expect(await kvctl("verify")).toMatchObject({ code: 0 });
  await using db = await open<string>(path, options);
  const { damaged, wrong, absent } = await sortKeys(db, expected);
  expect([damaged, wrong]).toEqual([[], []]);
  if (damage !== deleteFile) expect(absent.length).toBeLessThan(keyCount / 4);
  expect(await db.count()).toBe(0.9 * keyCount + 1 - absent.length);
  await db.set("key 1", "again");
});

test("keys that a quarantine dropped without a refill fail from the next open on", async () => {
  const { path, expected, kvctl } = await createDirectory();
  await writeTables(path, "compact");
  // Release 0.6.0 leaves this state. So does the removal of the other owners during a refill.
  const engine = await openLocalEngine(path, {});
  const keys = [...expected.keys()].map((name) => keyOf("main", Buffer.from(name)));
  for (const key of keys) if (key.high < 2 ** 28) await engine.delete(encodeIndexKey(key));
  const entry = { file: "000001.sst", problem: "damaged", tokens: [[0, 2 ** 28 - 1]] };
  await engine.compact();
  await engine.put(metaKey("damage"), JSON.stringify([entry]));
  await engine.close();
  await using db = await open<string>(path, options);
  const { damaged, absent } = await sortKeys(db, expected);
  expect([damaged.length > 0, absent]).toEqual([true, []]);
  expect(await kvctl("verify", "--accept-loss")).toMatchObject({ code: 0 });
  expect(await sortKeys(db, expected)).toMatchObject({ damaged: [], wrong: [] });
});

test("accepting the loss also covers damage that no read has found", async () => {
  const { path, expected, kvctl } = await createDirectory();
  damageNewest(path, table, flipBit(0.5));
  expect(await kvctl("verify", "--accept-loss")).toMatchObject({ code: 0 });
  await using db = await open<string>(path, options);
  expect(await sortKeys(db, expected)).toMatchObject({ damaged: [], wrong: [] });
});

test.each<[string, RegExp, Damage]>([
  ["a damaged WAL", /\.log$/, (bytes) => bytes.fill(1, 100, 104)],
  ["a missing WAL", /\.log$/, deleteFile],
  ["a damaged manifest", /^MANIFEST/, flipBit(0.1)],
  ["a missing manifest", /^MANIFEST/, deleteFile],
])("%s stops the open until a salvage", async (_, pattern, damage) => {
  const { path, expected, kvctl } = await createDirectory();
  damageNewest(path, pattern, damage);
  const refusal = { code: "CORRUPTION", message: expect.stringContaining("salvage") };
  await expect(open(path, options)).rejects.toMatchObject(refusal);
  await kvctl("salvage");
  await using db = await open<string>(path, options);
  expected.delete("new");
  expect((await sortKeys(db, expected)).intact).toHaveLength(keyCount);
});

test.each([
  ["with", true],
  ["without", false],
])(
  "an offline compaction %s the file METADATA hides no damage from the node",
  async (_, hasCopy) => {
    const { path, expected } = await createDirectory();
    {
      // While the key index is not complete, only the damaged table shows which keys it holds.
      await using engine = await openLocalEngine(path, { workers: false });
      await invalidateKeyIndex(engine);
    }
    await writeTables(path, "compact");
    let intact: Buffer = Buffer.alloc(0);
    const file = damageNewest(path, table, (bytes) => {
      intact = Buffer.from(bytes);
      return flipBit(0.5)(bytes);
    });
    // A checkpoint has no such file.
    if (!hasCopy) rmSync(join(path, "METADATA"));
    {
      await using engine = await openLocalEngine(path, { workers: false });
      // The second table makes the compaction read the damaged one.
      await engine.delete(Uint8Array.of(kindData, 0x80));
      await expect(engine.compact()).rejects.toMatchObject({ code: "CORRUPTION" });
      // A background compaction then finds the damage too, and stops writes.
      const write = () => engine.delete(metaKey("unused")).catch((error: unknown) => error);
      await expect.poll(write).toMatchObject({ code: "CORRUPTION" });
    }
    expect(existsSync(join(path, file))).toBe(true);
    {
      await using db = await open<string>(path, options);
      await quarantine(db.client);
      const sorted = await sortKeys(db, expected);
      expect(sorted).toMatchObject({ absent: [], wrong: [] });
      expect(sorted.damaged).not.toEqual([]);
    }
    writeFileSync(join(path, file), intact);
    await using db = await open<string>(path, options);
    expect(await sortKeys(db, expected)).toMatchObject({ damaged: [], absent: [], wrong: [] });
  },
);
