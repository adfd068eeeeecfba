/**
 * Tests that `kvctl import` restores the output of `kvctl export`. The source and the target may
 * each be a cluster or a local database (`--db`).
 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import * as fc from "fast-check";
import { expect, onTestFinished, test, vi } from "vitest";
import { openEngine } from "../../native-free-engine/index.ts";
import type { Client } from "../../src/client/api.ts";
import { Admin } from "../../src/core/admin/admin.ts";
import { failed } from "../../src/model/base/failure.ts";
import { AuthFixture } from "../server/auth-fixture.ts";
import { isLongRun, sized } from "../support/test-size.ts";
import { type KvctlResult, kvctlInProcess, newDatabase, scratch } from "./run-kvctl.ts";

interface Target {
  run(...args: string[]): Promise<KvctlResult>;
}

const hourMs = 3_600_000;
const future = Date.now() + 24 * hourMs;
const past = Date.now() - hourMs;
const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex");
const text = (bytes: Uint8Array | undefined) => bytes && Buffer.from(bytes).toString();
const anyBytes = (minLength: number) =>
  fc.oneof(
    fc.uint8Array({ minLength }),
    fc.string({ unit: "binary", minLength }).map((value) => new TextEncoder().encode(value)),
  );
const anyEncoding = fc.constantFrom<string[]>([], ["--hex"], ["--base64"]);
/**
 * Ends shrinking before the test times out. Otherwise it would go on starting nodes while other test
 * files run in the same worker.
 */
const propertyLimits = {
  plugins: [fc.interruptAfterTimeLimit(200_000, { failOnInterrupt: true })],
};

function newWorld(): AuthFixture {
  const world = new AuthFixture();
  onTestFinished(() => world.close());
  return world;
}

async function newCluster() {
  const world = newWorld();
  const node = await world.start("node", { n: 1 });
  const client = await world.connect(node, { timeoutMs: 60_000 });
  const run = (...args: string[]) => kvctlInProcess(["-e", node.address, ...withTimeout(args)]);
  return { node, client, run, path: world.path("node") };
}

/** Adds a timeout that allows for a slow machine, unless the test sets its own. */
function withTimeout(args: string[]): string[] {
  return args.includes("--timeout") ? args : [...args, "--timeout", "1m"];
}

function load(
  target: Target,
  lines: string | readonly object[],
  ...args: string[]
): Promise<KvctlResult> {
  const file = join(scratch(), "export.ndjson");
  const data =
    typeof lines === "string" ? lines : lines.map((one) => JSON.stringify(one)).join("\n");
  writeFileSync(file, data);
  return target.run("import", file, ...args);
}

async function copy(from: Target, to: Target, exportArgs: string[], importArgs = exportArgs) {
  const exported = await from.run("export", ...exportArgs);
  expect(exported.code, exported.stderr).toBe(0);
  const imported = await load(to, exported.stdout, ...importArgs);
  expect(imported.code, imported.stderr).toBe(0);
}

/**
 * Returns a cluster's data as a map from "bucket/key" to the value and expiry time of each sibling,
 * oldest first.
 */
async function contents(client: Client, decode: typeof text | typeof hex = text) {
  const found: Record<string, unknown[][]> = {};
  for await (const { bucket, key, siblings } of client.exportEntries({ allBuckets: true })) {
    found[`${bucket}/${decode(key)}`] = siblings.map((one) => [decode(one.value), one.expiresAt]);
  }
  return found;
}

test("--all-buckets round-trips settings, keys, siblings and expiry times", async () => {
  const sibling = fc.record({
    value: anyBytes(0),
    expiresAt: fc.option(
      fc.nat().map((ms) => future + ms),
      { nil: undefined, freq: 2 },
    ),
  });
  const bucket = fc.record({
    name: fc.constantFrom("", "carts", 'a "b" \\', "корзина", "__proto__", "x".repeat(64)),
    settings: fc.option(
      fc.record({
        r: fc.nat(1),
        w: fc.nat(1),
        resolver: fc.constantFrom("siblings", "lww", "union", "counter"),
        ttlMs: fc.constantFrom(0, hourMs),
      }),
    ),
    entries: fc.uniqueArray(
      fc.tuple(anyBytes(1), fc.array(sibling, { minLength: 1, maxLength: 3 })),
      {
        selector: ([key]) => hex(key),
      },
    ),
  });
  const anyBuckets = fc.uniqueArray(bucket, { selector: ({ name }) => name, minLength: 2 });
  const property = fc.property(anyBuckets, anyEncoding, async (buckets, encoding) => {
    const [source, target] = [await newCluster(), await newCluster()];
    const expected: Record<string, unknown> = {};
    for (const { name, settings, entries } of buckets) {
      if (name !== "" && settings !== null) await source.client.createBucket(name, settings);
      for (const [key, siblings] of entries) {
        await (name === "" ? source.client : source.client.bucket(name)).putSiblings(key, siblings);
        expected[`${name}/${hex(key)}`] = siblings.map((one) => [hex(one.value), one.expiresAt]);
      }
    }
    // The second import overwrites the first and must not add siblings.
    for (let pass = 0; pass < 2; pass++) {
      await copy(source, target, ["--all-buckets", ...encoding], encoding);
      expect(await contents(target.client, hex)).toEqual(expected);
      expect(await target.client.buckets()).toEqual(await source.client.buckets());
    }
    await Promise.all([source.node.close(), target.node.close()]);
  });
  await fc.assert(property, { ...propertyLimits, numRuns: sized({ short: 2, long: 8 }) });
});

test("expiry times survive a copy from an embedded database to a cluster and back", async () => {
  const cluster = await newCluster();
  const anyEntries = fc.uniqueArray(
    fc.record({
      key: anyBytes(1),
      value: anyBytes(0),
      expiresAtMs: fc.option(
        fc.nat().map((ms) => future + ms),
        { nil: undefined },
      ),
    }),
    { selector: ({ key }) => hex(key) },
  );
  let runs = 0;
  const property = fc.property(
    anyEntries,
    fc.boolean(),
    fc.boolean(),
    async (entries, compact, reverse) => {
      const [source, target] = [newDatabase(), newDatabase()];
      const engine = await openEngine(source.path, { workers: false });
      await engine.batch(entries.map((entry) => ({ type: "put", ...entry })));
      if (compact) await engine.compact();
      await engine.close();
      const bucket = ["--bucket", `run${runs++}`];
      await copy(source, cluster, reverse ? ["--reverse"] : [], bucket);
      await copy(cluster, target, bucket, []);
      const restored = await openEngine(target.path, { readOnly: true });
      const pairs = await restored.scan({ expiries: true }).nextMany(1000);
      await restored.close();
      expect(pairs.map((pair) => [hex(pair[0]), hex(pair[1]), pair.expiresAtMs]).sort()).toEqual(
        entries.map((one) => [hex(one.key), hex(one.value), one.expiresAtMs]).sort(),
      );
    },
  );
  await fc.assert(property, { ...propertyLimits, numRuns: sized({ short: 4, long: 10 }) });
});

test.runIf(isLongRun)(
  "sibling sets over the limits of a put round-trip, and errors name the key",
  async () => {
    const [source, target] = [await newCluster(), await newCluster()];
    // JSON escapes a control character as six bytes, which makes the exported line long.
    const firstByte = sized({ short: "a".charCodeAt(0), long: 0 });
    const large = Array.from({ length: 6 }, (_, i) => ({
      value: Buffer.alloc(1 << 20, firstByte + i),
    }));
    const many = Array.from({ length: 190 }, (_, i) => ({ value: String(i) }));
    await source.client.putSiblings("large", large);
    await source.client.putSiblings("many", many);
    await copy(source, target, []);
    // The second import must replace the siblings of the first.
    await copy(source, target, sized({ short: ["--prefix", "many"], long: [] }), []);
    const { values } = await target.client.get("large");
    expect(values.map((value, i) => large[i]?.value.equals(value))).toEqual(large.map(() => true));
    expect((await target.client.get("many")).values.map(text)).toEqual(
      many.map((one) => one.value),
    );
    const refused = await load(target, [{ key: "many", value: "x" }], "--blind");
    expect(refused.stderr).toMatch(/key "many": .*TOO_MANY_SIBLINGS/);
  },
);

test.runIf(isLongRun)("the largest embedded value round-trips in hex", async () => {
  const database = newDatabase();
  const line = `{"key":"00","value":"${"ab".repeat(16 << 20)}"}\n`;
  expect(await load(database, line, "--hex")).toMatchObject({ code: 0 });
  expect((await database.run("export", "--hex")).stdout === line).toBe(true);
});

test("a scan of all buckets continues across pages", async () => {
  const { client } = await newCluster();
  const names = Array.from({ length: 100 }, (_, i) => `b${i}`).sort();
  for (const name of names) await client.bucket(name).put("k", Buffer.alloc(70_000));
  expect(await client.bucketsWithData()).toEqual(names);
  expect(Object.keys(await contents(client))).toHaveLength(100);
  await expect(client.admin("scan-buckets", {})).rejects.toMatchObject({
    code: "INVALID_ARGUMENT",
  });
});

test("export names the buckets it omits, created or not", async () => {
  const { client, run } = await newCluster();
  await client.put("k", "v");
  const stdout = '{"key":"k","value":"v"}\n';
  expect(await run("export")).toMatchObject({ code: 0, stdout, stderr: "" });
  await client.createBucket("created");
  for (const name of ["implicit", "emptied"]) await client.bucket(name).put("k", "v");
  await client.bucket("emptied").delete("k");
  const stderr = expect.stringContaining('"created", "implicit"; use --all-buckets');
  expect(await run("export")).toMatchObject({ code: 0, stdout, stderr });
  expect(await run("export", "--bucket", "implicit")).toMatchObject({ stdout, stderr: "" });
  expect((await run("export", "--all-buckets")).stderr).toBe("");
  for (const flag of ["--format=tsv", "--bucket=created"]) {
    expect(await run("export", "--all-buckets", flag)).toMatchObject({ code: 2, stdout: "" });
  }
});

test("export of one bucket does not scan the others", async () => {
  const { client, run } = await newCluster();
  await client.bucket("b").put("k", "v");
  const request = vi.spyOn(Admin.prototype, "request");
  onTestFinished(() => request.mockRestore());
  for (const args of [[], ["--bucket", "b"]]) expect((await run("export", ...args)).code).toBe(0);
  expect(request.mock.calls.map(([{ name }]) => name)).not.toContain("scan-buckets");
});

test("export warns of a bucket that has no settings or keys", async () => {
  const { client, run } = await newCluster();
  await client.createBucket("empty");
  await client.bucket("implicit").put("k", "v");
  const stderr = expect.stringContaining('bucket "typo" has no settings or keys');
  expect(await run("export", "--bucket", "typo")).toMatchObject({ code: 0, stdout: "", stderr });
  for (const name of ["empty", "implicit"])
    expect((await run("export", "--bucket", name, "--prefix", "x")).stderr).toBe("");
});

test("export of one bucket warns of its settings, or includes them with --with-settings", async () => {
  const [source, target] = [await newCluster(), await newCluster()];
  await source.client.createBucket("names", { consistent: true });
  await source.client.createBucket("sessions", { resolver: "lww", ttlMs: hourMs });
  const { stderr } = await source.run("export", "--bucket", "sessions");
  expect(stderr).toContain('"kvctl bucket create NAME --resolver lww --ttl 1h"');
  for (const name of ["names", "sessions"]) {
    await source.client.bucket(name).set("k", "v");
    await copy(source, target, ["--bucket", name, "--with-settings"], []);
  }
  expect(await target.client.buckets()).toEqual(await source.client.buckets());
  expect(await contents(target.client)).toEqual(await contents(source.client));
});

test("export of one bucket resolves siblings only if import can restore the result", async () => {
  const { client, run } = await newCluster();
  const exported = async (name: string, prefix = "k") =>
    JSON.parse((await run("export", "--bucket", name, "--prefix", prefix)).stdout);
  for (const resolver of ["lww", "union"] as const) {
    await client.createBucket(resolver, { resolver, ttlMs: hourMs });
    await client
      .bucket(resolver)
      .putSiblings("k", [{ value: '["b"]', expiresAt: future }, { value: '["a"]' }]);
  }
  expect(await exported("lww")).toEqual({ key: "k", value: '["a"]', expiresAt: null });
  expect(await exported("union")).toMatchObject({
    values: ['["b"]', '["a"]'],
    expiresAt: [future, null],
  });
  const halves = ["a", "b"].map((letter) => ({ value: `["${letter.repeat(600_000)}"]` }));
  await client.bucket("union").putSiblings("large", halves);
  expect((await exported("union", "large")).values).toHaveLength(2);
});

test("expired lines leave the key absent, and TSV warns that it omits expiry times", async () => {
  for (const target of [newDatabase(), await newCluster()]) {
    const lines = [
      { key: "gone", value: "old" },
      { key: "gone", value: "new", expiresAt: past },
      { key: "live", value: "v", expiresAt: future },
    ];
    expect(
      JSON.parse((await load(target, lines, "--json", "--allow", "repeated-keys")).stdout),
    ).toMatchObject({ expired: 1 });
    expect(await target.run("export", "--format", "tsv")).toMatchObject({
      code: 0,
      stdout: "live\tv\n",
      stderr: expect.stringContaining("expiry time (TTL) of 1 entry"),
    });
  }
});

test("an expired lww winner hides older values; plain lines get the bucket TTL", async () => {
  const target = await newCluster();
  await load(target, [
    { bucket: "b", settings: { resolver: "lww", ttlMs: hourMs } },
    { bucket: "b", key: "hidden", values: ["old", "new"], expiresAt: [null, past] },
    { bucket: "b", key: "one", value: "1" },
    { bucket: "b", key: "two", values: ["1", "1"] },
  ]);
  const expiring = ["1", expect.any(Number)];
  expect(await contents(target.client)).toEqual({
    "b/one": [expiring],
    "b/two": [expiring, expiring],
  });
});

test("import refuses bad metadata, conflicting settings and merging of buckets", async () => {
  const cluster = await newCluster();
  await cluster.client.createBucket("b");
  const entry = { key: "k", value: "v" };
  const cases: [Target, object, RegExp, ...string[]][] = [
    [cluster, { ...entry, expiresAt: "soon" }, /Unix milliseconds.*key "k"/],
    [cluster, { ...entry, expiresAt: [future, future] }, /one time per value/],
    [cluster, { ...entry, bucket: "x".repeat(65) }, /1 to 64 bytes/],
    [cluster, { bucket: "b", settings: { resolver: "lww" } }, /kvctl bucket set/],
    [cluster, { bucket: "c", settings: { r: 3 } }, /bucket "c".*n = 1/],
    [cluster, { ...entry, bucket: "c" }, /omit --bucket/, "--bucket=b"],
    [newDatabase(), { ...entry, bucket: "b" }, /has no buckets/],
    [newDatabase(), { key: "k", values: ["1", "2"] }, /only a cluster.*key "k"/],
  ];
  for (const [target, line, message, ...args] of cases) {
    const stderr = expect.stringMatching(message);
    expect(await load(target, [line], ...args)).toMatchObject({ code: 2, stderr });
    expect((await load(target, [line], ...args, "--on-error", "skip")).code).toBe(9);
  }
  expect(await contents(cluster.client)).toEqual({});
});

test("the engine refuses invalid absolute expiry times", async () => {
  const engine = await openEngine(newDatabase().path, { workers: false });
  const invalid = [0, 1.5, 2 ** 48].map((expiresAtMs) => ({ expiresAtMs }));
  for (const expiry of [...invalid, { expiresAtMs: future, ttlMs: 1 }]) {
    const written = engine.batch([{ type: "put", key: "k", value: "v", ...expiry }]);
    await expect(written).rejects.toMatchObject({ code: "TTL_INVALID" });
  }
  await engine.close();
});

test("an export of a node's directory restores buckets and expiry times", async () => {
  const [source, target] = [await newCluster(), await newCluster()];
  await source.client.createBucket("b", { resolver: "lww", ttlMs: hourMs });
  await source.client.put("k", "default", { ttlMs: hourMs });
  await source.client.bucket("b").put("k", "named", { ttlMs: Number.POSITIVE_INFINITY });
  const expected = [await contents(source.client), await source.client.buckets()];
  await source.node.close();
  const directory: Target = { run: (...args) => kvctlInProcess(["--db", source.path, ...args]) };
  await copy(directory, target, ["--all-buckets"], []);
  expect([await contents(target.client), await target.client.buckets()]).toEqual(expected);
  const merged = await load(
    newDatabase(),
    (await directory.run("export")).stdout,
    "--allow",
    "merged-buckets",
  );
  expect(merged).toMatchObject({ code: 0, stderr: expect.stringContaining("ignored the bucket") });
});

test("a text scan of a node's directory applies --hex and --base64", async () => {
  const { client, node, path } = await newCluster();
  await client.put("k", Uint8Array.of(0xff));
  await node.close();
  const scan = async (...args: string[]) =>
    (await kvctlInProcess(["--db", path, "scan", ...args])).stdout;
  expect(await scan()).toBe("k\t\\xff\n");
  expect(await scan("--hex")).toBe("6b\tff\n");
  expect(await scan("--base64")).toBe("aw==\t/w==\n");
  expect(await scan("--hex", "--keys-only")).toBe("6b\n");
});

test("export and import respect token roles and prefixes", async () => {
  const world = newWorld();
  const token = world.token("admin", "admin");
  const targetWithToken = (secret: string): Target => ({
    run: (...args) =>
      kvctlInProcess(["-e", node.address, "--token-file", world.write("token", secret), ...args]),
  });
  const reader = targetWithToken(world.token("reader", "read"));
  const writer = targetWithToken(world.token("writer", "write"));
  const limited = targetWithToken(world.token("limited", "read", { prefixes: [":"] }));
  const node = await world.start("node", { n: 1, tokenFile: world.writeTokens() });
  const client = await world.connect(node, { token });
  await client.bucket("private").put("k", "v");
  expect(await limited.run("export", "--all-buckets")).toMatchObject({ code: 8, stdout: "" });
  const partial = await limited.run("export");
  expect(partial.code).toBe(0);
  expect(partial.stderr).not.toContain("private");
  await client.createBucket("existing", { resolver: "lww" });
  await copy(reader, writer, ["--all-buckets"], []);
  expect((await load(writer, [{ bucket: "new", settings: {} }])).code).toBe(8);
});

test("export retries a page until --timeout, then fails", async () => {
  const { client, run } = await newCluster();
  await client.put("k", "v");
  let timeouts = 4;
  const { request } = Admin.prototype;
  const spy = vi.spyOn(Admin.prototype, "request");
  spy.mockImplementation(function (this: Admin, command, by, reply) {
    const isLost = command.arguments.includes('"partition":1,') && timeouts-- > 0;
    if (isLost) reply(failed("READ_TIMEOUT", "a reply was dropped"));
    // Release 0.7.0 lacks this command, so the export reads the partitions.
    else if (command.name === "scanned-buckets") reply(failed("INVALID_ARGUMENT", "unknown"));
    else request.call(this, command, by, reply);
  });
  onTestFinished(() => spy.mockRestore());
  const stdout = '{"key":"k","value":"v"}\n';
  expect(await run("export", "--all-buckets")).toMatchObject({ code: 0, stdout });
  timeouts = Number.POSITIVE_INFINITY;
  const { stderr } = await run("export", "--all-buckets", "--timeout", "500ms");
  expect(stderr).toContain("(READ_TIMEOUT)");
});

test("--all-buckets reports a bucket with an unreachable r, and the remedy works", async () => {
  const world = newWorld();
  const { address } = await world.start("n1", { n: 3 });
  await world.start("n2", { join: [address] });
  const third = await world.start("n3", { join: [address] });
  const run = (...args: string[]) => kvctlInProcess(["-e", address, ...args]);
  expect((await run("status", "--wait", "1m")).code).toBe(0);
  await run("bucket", "create", "orders", "--r", "3");
  await run("bucket", "create", "carts", "--r", "2");
  await run("put", "order:1", "paid", "--bucket", "orders");
  await third.close();

  const blocked = await run("export", "--all-buckets", "--timeout", "3s");
  expect(blocked.stderr).toContain('bucket "orders" has r=3');
  expect(blocked.stderr).toContain("kvctl bucket set NAME --r 2");
  expect(blocked.stderr).not.toMatch(/carts|--w/);

  expect((await run("export")).stderr).toContain("other buckets may hold data");

  await run("bucket", "set", "orders", "--r", "2");
  const exported = await run("export", "--all-buckets");
  expect(exported.code, exported.stderr).toBe(0);
  expect(exported.stdout).toContain("order:1");
});
