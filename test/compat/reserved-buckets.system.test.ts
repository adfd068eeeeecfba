/** Tests the upgrade of data that release 0.6.0 stored under the name of a row bucket. */
import { on } from "node:events";
import { existsSync } from "node:fs";
import { afterAll, expect, onTestFinished, test } from "vitest";
import { connect, open } from "../../src/index.ts";
import { kvctlInProcess } from "../cli/run-kvctl.ts";
import { NodeFixture } from "../server/node-fixture.ts";
import { execFileSync } from "../support/blocking-spawn.mjs";
import { timeouts } from "../support/timeouts.mjs";
import { Build } from "./build.mjs";
import { releasedCheckout } from "./released.mjs";

const checkout = releasedCheckout("0.6.0");
const library = await new Build(checkout).import();
const world = new NodeFixture();
afterAll(() => world.close());

const name = "x@rows";
const options = { timeoutMs: 30_000, routing: "any", valueEncoding: "utf8", keyEncoding: "utf8" };
const unsupported = { code: "PROTOCOL_UNSUPPORTED", message: expect.stringContaining(name) };
const rows = Array.from({ length: 40 }, (_, n) => `room:${n % 4}/${n}`).sort();

async function owned(opening) {
  const opened = await opening;
  onTestFinished(() => opened.close());
  return opened;
}

const startReleased = (directory, more) =>
  owned(library.startNode({ data: world.path(directory), listen: "127.0.0.1:0", ...more }));
const fill = (bucket, keys) => Promise.all(keys.map((key) => bucket.set(key, key)));
const keysOf = async (bucket, range = {}) => (await Array.fromAsync(bucket.keys(range))).sort();

/** Runs kvctl 0.6.0 on a directory. */
function releasedKvctl(...args: string[]): void {
  const script = `${checkout}/dist/bin/kvctl.js`;
  execFileSync(process.execPath, [script, ...args], { stdio: "pipe", timeout: timeouts.waitMs });
}

test("a cluster with such data stays at protocol 6, writes no backup, and rolls back without loss", async () => {
  const settings = { partitions: 4, n: 2, r: 2, w: 2 };
  const first = await startReleased("cluster-1", settings);
  const second = await startReleased("cluster-2", { ...settings, join: [first.address] });
  const old = await owned(library.connect(first.address, options));
  const pollStatus = (client) => expect.poll(() => client.admin("status"));
  await pollStatus(old).toMatchObject({ transfers: 0, nodes: [{}, { state: "member" }] });
  await fill(old.bucket(name), rows);
  await old.set("other", "kept");
  await Promise.all([first.close(), second.close()]);

  const nodes = await Promise.all(
    [first, second].map(({ address }, at) =>
      world.start(`cluster-${at + 1}`, { ...settings, listen: address }),
    ),
  );
  const client = await owned(connect(first.address, options));
  // Only an attempt to switch adds the remedy to the error.
  await expect
    .poll(() => client.bucket(name).get("a").catch(String))
    .toContain("export and drop the bucket");
  await pollStatus(client).toMatchObject({
    clusterProtocol: 6,
    reservedBuckets: [{ bucket: name }],
    missingLinks: [],
  });
  expect((await client.get("other")).value).toBe("kept");
  await expect(client.createBucket("new@rows")).rejects.toMatchObject(unsupported);
  const kvctl = (...args: string[]) => kvctlInProcess(["-e", first.address, ...args]);
  const file = world.path("cluster.backup");
  for (const command of [["status"], ["backup", "create", file], ["export", "--all-buckets"]]) {
    const { code, stderr } = await kvctl(...command);
    expect([code === 0, stderr]).toEqual([false, expect.stringContaining(name)]);
  }
  expect(existsSync(file)).toBe(false);

  for (const [at, node] of nodes.entries()) {
    await node.close();
    await startReleased(`cluster-${at + 1}`, { ...settings, listen: node.address });
  }
  await expect.poll(() => keysOf(old.bucket(name))).toEqual(rows);
});

test("a 0.6.0 node lists, writes and drops such a bucket through the replicas of newer nodes", async () => {
  const settings = { partitions: 8, n: 1, r: 1, w: 1 };
  const released = await startReleased("mixed-1", settings);
  const current = await world.start("mixed-2", { ...settings, join: [released.address] });
  await current.joined;
  const old = await owned(library.connect(released.address, options));
  await expect.poll(() => old.admin("status")).toMatchObject({ transfers: 0 });
  await old.createBucket("locks@rows", { consistent: true });
  const client = await owned(connect(released.address, options));
  const keys = ["/leading", ...rows];
  for (const bucket of [name, "locks@rows"]) {
    await fill(old.bucket(bucket), keys);
    expect(await keysOf(old.bucket(bucket))).toEqual(keys);
    for (const key of keys) expect((await old.bucket(bucket).get(key)).value).toBe(key);
  }
  await expect(client.bucket(name).set("a/1", "")).rejects.toMatchObject(unsupported);
  for (const bucket of [name, "locks@rows"])
    expect(await old.dropBucket(bucket)).toMatchObject({ deleted: keys.length });

  await released.close();
  await world.start("mixed-1", { ...settings, listen: released.address });
  await expect.poll(() => client.admin("status")).toMatchObject({ clusterProtocol: 7 });
  await expect.poll(() => client.bucket(name).set("a/1", "new")).toBeDefined();
  await expect(old.bucket(name).get("a/1")).rejects.toMatchObject(unsupported);
  await expect(old.createBucket("y@rows")).rejects.toMatchObject({ code: unsupported.code });
  const watch = old.bucket(name).watch({ prefix: "a/" });
  await expect(Array.fromAsync(watch)).rejects.toMatchObject(unsupported);
});

test("a directory with such data opens and warns, and has its rows again after export, drop and import", async () => {
  const data = world.path("directory");
  {
    await using db = await library.open(data, { bucket: name, valueEncoding: "utf8" });
    await fill(db, rows);
    await fill(db.client.bucket("other"), rows);
  }
  const warnings = on(process, "warning");
  {
    await using db = await open(data);
    for await (const [{ code }] of warnings) if (code === "EVERWRITE_BUCKET_NAME_RESERVED") break;
    await db.set("key", "value");
    const bucket = db.client.bucket(name);
    const calls = [
      () => bucket.get(rows[0]),
      () => bucket.set(rows[0], "new"),
      () => keysOf(bucket),
      () => bucket.count(),
      () => bucket.clear(),
      () => bucket.atomic([{ type: "delete", key: rows[0] }]),
      () => Array.fromAsync(bucket.watch({ prefix: "room:1/" })),
      () => open(data, { bucket: name }),
    ];
    for (const call of calls) await expect(call()).rejects.toMatchObject(unsupported);
    const pairs = rows.map((key) => [key, "new"]);
    for (const result of await bucket.setMany(pairs))
      expect(result.error).toMatchObject(unsupported);
  }

  const file = world.path("rows.jsonl");
  releasedKvctl("--db", data, "export", "--bucket", name, "--with-settings", "--out", file);
  releasedKvctl("--db", data, "bucket", "drop", name, "--yes");
  await using db = await open(data, { bucket: name, valueEncoding: "utf8" });
  expect(await keysOf(db)).toEqual([]);
  const other = db.client.bucket("other", { keyEncoding: "utf8" });
  expect(await keysOf(other)).toEqual(rows);
  const imported = await kvctlInProcess(["--db", data, "import", file]);
  expect(imported.code, imported.stderr).toBe(0);
  expect(await keysOf(db, { prefix: "room:" })).toEqual(rows);
  expect(await db.count({ prefix: "room:1/" })).toBe(10);
  expect((await db.get(rows[0])).value).toBe(rows[0]);
});
