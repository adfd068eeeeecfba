/** Tests that kvctl's bucket, backup, export and checkpoint commands keep a bucket consistent. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from "vitest";
import { ClusterBucket } from "../../src/client/bucket.ts";
import { ClusterError } from "../../src/errors.ts";
import { connect, restoreNode } from "../../src/index.ts";
import { NodeFixture } from "../server/node-fixture.ts";
import { kvctlInProcess, scratch } from "./run-kvctl.ts";

const world = new NodeFixture();
afterAll(() => world.close());

async function startNode(name: string, settings: object = {}) {
  const node = await world.start(name, { n: 1, r: 1, w: 1, partitions: 4, ...settings });
  const client = await connect(node.address, { timeoutMs: 30_000, valueEncoding: "utf8" });
  const kvctl = (...args: string[]) => kvctlInProcess(["-e", node.address, ...args]);
  return { node, client, kvctl, locks: client.bucket("locks") };
}

async function startTarget(name: string, settings?: object) {
  const target = await startNode(name, settings);
  onTestFinished(() => target.client.close());
  return target;
}

let source: Awaited<ReturnType<typeof startNode>>;
let backup: string;
const expiresAt = Date.now() + 86_400_000;
const locks = { name: "locks", consistent: true, ttlMs: 3_600_000 };

beforeAll(async () => {
  source = await startNode("source", { dc: "east" });
  const created = await source.kvctl("bucket", "create", "locks", "--consistent", "--ttl", "1h");
  expect(created).toMatchObject({ code: 0, stdout: expect.stringMatching(/yes +east/) });
  await source.locks.set("lease", "ada", { expiresAt });
  await source.locks.set("name", "bob", { ttlMs: Number.POSITIVE_INFINITY });
  backup = world.path("backup");
  expect(await source.kvctl("backup", "create", backup)).toMatchObject({ code: 0 });
  return () => source.client.close();
});

async function expectCopy(target: typeof source, home: string): Promise<void> {
  expect(await target.client.buckets()).toMatchObject([{ ...locks, home }]);
  expect(await target.locks.get("lease")).toMatchObject({ value: "ada", expiries: [expiresAt] });
  const name = await target.locks.get("name");
  expect(name).toMatchObject({
    value: "bob",
    expiries: [Number.POSITIVE_INFINITY],
    version: expect.any(String),
  });
}

test("a restore creates the bucket in another data centre, and can be repeated", async () => {
  const target = await startTarget("restored", { dc: "west" });
  const first = await target.kvctl("backup", "restore", backup);
  expect(first).toMatchObject({ code: 0, stderr: expect.stringContaining("no data centre") });
  await target.locks.set("name", "eve");
  expect(await target.kvctl("backup", "restore", backup, "--bucket", "locks")).toMatchObject({
    code: 0,
  });
  await expectCopy(target, "west");
});

test("a restore refuses an ordinary bucket with data, until it is dropped", async () => {
  const target = await startTarget("ordinary", { dc: "east" });
  await target.locks.set("other", "kept");
  expect(await target.kvctl("backup", "restore", backup)).toMatchObject({ code: 4 });
  expect((await target.locks.get("name")).value).toBeUndefined();
  await target.client.dropBucket("locks");
  expect(await target.kvctl("backup", "restore", backup)).toMatchObject({ code: 0 });
  await expectCopy(target, "east");
  expect(await target.client.dropBucket("locks")).toMatchObject({ deleted: 2 });
  await target.locks.set("name", "ordinary");
  expect(await target.locks.get("name")).toMatchObject({ values: ["ordinary"] });
  expect((await target.locks.get("lease")).value).toBeUndefined();
});

test("an import creates the bucket, and repeats a write whose outcome is unknown", async () => {
  const file = join(scratch(), "export.ndjson");
  writeFileSync(file, (await source.kvctl("export", "--all-buckets")).stdout);
  const target = await startTarget("imported", { dc: "west" });
  const failover = new ClusterError("WRITE_TIMEOUT", "failover", { applied: "maybe" });
  const setMany = vi
    .spyOn(ClusterBucket.prototype, "setMany")
    .mockImplementationOnce(async (entries) =>
      [...entries].map(({ key }) => ({ key, ok: false, error: failover })),
    );
  onTestFinished(() => setMany.mockRestore());
  for (const _ of [1, 2]) expect(await target.kvctl("import", file)).toMatchObject({ code: 0 });
  expect(setMany.mock.calls.slice(1).flatMap(([entries]) => [...entries])).toHaveLength(4);
  await expectCopy(target, "west");
});

test("an import stores equal siblings as one value with their last expiry time", async () => {
  const target = await startTarget("equal-siblings");
  await target.client.createBucket("locks", { consistent: true });
  const importLines = (...lines: object[]) => {
    const file = join(scratch(), "lines.ndjson");
    writeFileSync(file, lines.map((line) => `${JSON.stringify(line)}\n`).join(""));
    return target.kvctl("import", file, "--bucket", "locks");
  };
  const imported = await importLines(
    { key: "later", values: ["a", "a"], expiresAt: [expiresAt + 1, expiresAt] },
    { key: "never", valuesBase64: ["Yg==", "Yg=="], expiresAt: [null, expiresAt] },
    { key: "expired", values: ["c", "old", "c"], expiresAt: [expiresAt, 1e12, expiresAt] },
  );
  expect(imported).toMatchObject({ code: 0 });
  expect(await target.locks.getMany(["later", "never", "expired"])).toMatchObject([
    { values: ["a"], expiries: [expiresAt + 1] },
    { values: ["b"], expiries: [Number.POSITIVE_INFINITY] },
    { values: ["c"], expiries: [expiresAt] },
  ]);
  expect(await importLines({ key: "later", values: ["a", "b"] })).toMatchObject({
    code: 2,
    stderr: expect.stringMatching(/key "later".*siblings that differ/),
  });
});

test.each(["created", "implicit"])(
  "a restore of siblings into a now consistent bucket is refused before any write: %s bucket",
  async (kind) => {
    const target = await startTarget(`converted-${kind}`);
    const { client, locks: bucket, kvctl } = target;
    if (kind === "created") await client.createBucket("locks");
    const keys = Array.from({ length: 300 }, (_, index) => `key ${index}`);
    await bucket.setMany(keys.map((key) => [key, "saved"]));
    await client.set("other", "saved");
    const backUpWithSiblings = async (...values: string[]): Promise<string> => {
      const { context } = await bucket.get("siblings");
      const siblings = values.map((value) => ({ value }));
      await bucket.putSiblings("siblings", siblings, { context });
      const file = world.path(`${kind}-${values.join("")}.backup`);
      expect(await kvctl("backup", "create", file)).toMatchObject({ code: 0 });
      return file;
    };
    const [different, equal] = [
      await backUpWithSiblings("a", "b"),
      await backUpWithSiblings("a", "a"),
    ];
    await client.dropBucket("locks");
    await client.createBucket("locks", { consistent: true });
    await client.set("other", "newer");

    expect(await kvctl("backup", "restore", different)).toMatchObject({
      code: 4,
      stderr: expect.stringMatching(/key "siblings" in bucket "locks".*now consistent/),
    });
    expect((await bucket.getMany(keys)).flatMap(({ values }) => values)).toEqual([]);
    expect((await client.get("other")).value).toBe("newer");

    expect(await kvctl("backup", "restore", different, "--bucket", "")).toMatchObject({ code: 0 });
    expect((await client.get("other")).value).toBe("saved");
    expect(await kvctl("backup", "restore", equal)).toMatchObject({ code: 0 });
    expect(await bucket.get("siblings")).toMatchObject({ values: ["a"] });
  },
);

test("an export warns if it omits that a bucket is consistent", async () => {
  const target = await startTarget("exported", { dc: "east" });
  await target.client.createBucket("locks", { consistent: true });
  await target.client.createBucket("ordinary");
  await target.locks.set("name", "bob");
  const warningsOf = async (...args: string[]) => {
    const { code, stderr } = await kvctlInProcess([...args, "--json"]);
    expect(code).toBe(0);
    return stderr.split("\n").filter((line) => line.includes("CONSISTENCY_OMITTED"));
  };
  const expected = [expect.stringMatching(/locks.*east.*bucket create NAME --consistent/)];
  const online = ["-e", target.node.address, "export"];
  expect(await warningsOf(...online, "--bucket", "locks")).toEqual(expected);
  expect(await warningsOf(...online, "--bucket", "ordinary")).toEqual([]);
  expect(await warningsOf(...online, "--all-buckets")).toEqual([]);
  await target.node.close();
  const offline = ["--db", world.path("exported"), "export"];
  expect(await warningsOf(...offline)).toEqual(expected);
  expect(await warningsOf(...offline, "--all-buckets")).toEqual([]);
});

test.each(["created", "implicit"])(
  "the advice after --if-absent makes an ordinary bucket consistent: %s bucket",
  async (kind) => {
    const { client, locks: bucket, kvctl } = await startTarget(`advised-${kind}`);
    if (kind === "created") await client.createBucket("locks");
    await bucket.set("name", "bob");
    const claim = () => kvctl("put", "--if-absent", "--bucket", "locks", "name", "eve");
    const create = () => kvctl("bucket", "create", "locks", "--consistent");
    expect((await claim()).stderr).toContain("under an unused name");
    const { stderr } = await create();
    expect(stderr).toMatch(/BUCKET_EXISTS.*kvctl export.*kvctl bucket drop.*kvctl import/s);
    expect(stderr).not.toContain("bucket set");
    const file = join(scratch(), "locks.ndjson");
    writeFileSync(file, (await kvctl("export", "--bucket", "locks")).stdout);
    await kvctl("bucket", "drop", "locks", "--yes");
    await create();
    await kvctl("import", file, "--bucket", "locks");
    expect((await claim()).stderr).toContain("PRECONDITION_FAILED");
  },
);

test("a cluster restored from a checkpoint issues no version of the lost writes", async () => {
  const made = await source.kvctl("checkpoint", "monday", "--json");
  const [, checkpoint = ""] = /"path": ?"([^"]+)"/.exec(made.stdout) ?? [];
  // Each ring change starts a new term.
  for (const name of ["a", "b"]) await source.client.createBucket(name);
  const lost = await source.locks.set("name", "lost");
  await source.node.close();
  await restoreNode({ checkpoint, data: world.path("checkpoint"), whole: "test" });
  const target = await startTarget("checkpoint", { dc: "east", listen: source.node.address });
  await expectCopy(target, "east");
  const { version = "" } = await target.locks.set("name", "new");
  expect([version, lost.version].sort()).toEqual([lost.version, version]);
  expect(version).not.toBe(lost.version);
});
