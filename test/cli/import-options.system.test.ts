/** Tests what `import` stores and reports: repeated keys, prefixes, expiry and oversized records. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { RepeatedKeys } from "../../bin/import/repeated-keys.ts";
import { AuthFixture } from "../server/auth-fixture.ts";
import { feedKvctl, kvctl, newDatabase, scratch } from "./run-kvctl.ts";

test("records that replace an earlier record are reported", async () => {
  const { feed, run } = newDatabase();
  const input = "key,value\né,Ada\n2,Bob\né,Grace\n";
  const { code, stdout, stderr } = await feed(
    input,
    "import",
    "-",
    "--json",
    "--allow",
    "repeated-keys",
  );
  expect([code, JSON.parse(stdout).replaced]).toEqual([0, 1]);
  expect(JSON.parse(stderr).warning).toEqual({
    code: "KEYS_REPEATED",
    message: expect.stringContaining('line 4, key "é"'),
  });
  expect((await run("get", "é")).stdout).toBe("Grace");
});

test("the count of repeated keys is exact until the table is full, then a lower bound", () => {
  const [large, small] = [new RepeatedKeys(), new RepeatedKeys(1024)];
  for (let i = 0; i < 60_000; i++) {
    const key = `é${i % 50_000}`;
    large.add("", i < 50_000 ? key : Buffer.from(key), i % 50_000);
    small.add("", `${i >> 1}`, 0);
  }
  expect(large.add("other bucket", "é1", 1)).toBe("first");
  expect(large).toMatchObject({ count: 10_000, isExact: true });
  expect([large.add("", "é1", 1), large.add("", "é1", 2)]).toEqual(["identical", "different"]);
  expect(small.isExact).toBe(false);
  expect(small.count).toBeGreaterThan(15_000);
  expect(small.count).toBeLessThanOrEqual(30_000);
});

test("an expiry time in seconds is an invalid line, and the existing key stays", async () => {
  const { feed, run } = newDatabase();
  await run("put", "k", "current");
  const line = '{"key":"k","value":"new","expiresAt":1900000000}';
  const { code, stderr } = await feed(line, "import", "-");
  expect([code, stderr]).toEqual([2, expect.stringContaining("looks like seconds (2030-03-17)")]);
  expect((await feed(`[${line}]`, "import", "-", "--on-error", "skip")).code).toBe(9);
  expect((await run("get", "k")).stdout).toBe("current");
});

test.each(["database", "cluster"])("--key-prefix and --ttl apply to a %s", async (kind) => {
  const fixture = new AuthFixture();
  onTestFinished(() => fixture.close());
  const target =
    kind === "database"
      ? ["--db", newDatabase().path]
      : ["-e", (await fixture.start("node", { n: 1 })).address];
  const input = '{"key":"a","value":"1"}\n{"key":"b","value":"2","expiresAt":null}\n';
  const run = (...args: string[]) => feedKvctl([...target, ...args], input);
  const before = Date.now();
  expect((await run("import", "-", "--key-prefix", "u:", "--ttl", "1h")).code).toBe(0);
  const lines = (await run("export")).stdout.trim().split("\n").sort();
  const [a, b] = lines.map((line) => JSON.parse(line));
  expect([a.key, b]).toEqual(["u:a", { key: "u:b", value: "2" }]);
  expect(a.expiresAt).toBeGreaterThanOrEqual(before + 3_600_000);
  expect(a.expiresAt).toBeLessThanOrEqual(Date.now() + 3_600_000);
  expect((await run("import", "-", "--key-prefix", "x".repeat(70_000))).code).toBe(2);
});

test("long JSON values are stored or refused without being parsed", async () => {
  const { path, run } = newDatabase();
  const file = join(scratch(), "large.ndjson");
  const objects = (count: number) => `[${"{},".repeat(count)}{}]`;
  const lines = [objects(6e6), "[".repeat(2e6), objects(2e6)].map(
    (value) => `{"key":"k","value":${value}}\n`,
  );
  writeFileSync(file, lines.join(""));
  const env = { NODE_OPTIONS: "--max-old-space-size=96" };
  const result = await kvctl(["--db", path, "import", file, "--on-error", "skip"], { env });
  expect(result.stderr).toMatch(
    /line 1 .*limit 16777216.*\nline 2 .*not JSON.*\n(.* % .*\n)*imported 1 entry/,
  );
  expect((await run("get", "k")).stdout === objects(2e6)).toBe(true);
});
