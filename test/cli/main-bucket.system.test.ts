/** What kvctl reads and writes in a database of `open`, alone and after it has grown into a cluster. */
import { existsSync, mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, onTestFinished, test } from "vitest";
import { type OpenOptions, open } from "../../src/index.ts";
import { NodeFixture } from "../server/node-fixture.ts";
import { kvctl, kvctlInProcess, scratch } from "./run-kvctl.ts";

async function newApplication(options: OpenOptions = {}) {
  const path = join(scratch(), "data");
  const db = await open(path, { ...options, node: { partitions: 4 } });
  onTestFinished(() => db.close());
  const run = (...args: string[]) => kvctlInProcess(["--db", path, ...args]);
  const load = (data: string | Buffer, ...flags: string[]) =>
    run("import", fileWith(data), ...flags);
  const seedMain = (data: string, ...flags: string[]) => load(data, "--bucket", "main", ...flags);
  const entries = async () => {
    const all: Record<string, unknown> = {};
    for await (const [key, { value }] of db.scan()) all[String(key)] = value;
    return all;
  };
  return { path, db, run, load, seedMain, entries };
}

function fileWith(data: string | Buffer): string {
  const path = join(scratch(), "input");
  writeFileSync(path, data);
  return path;
}

function refusal(option: string, code = 2) {
  return { code, stderr: expect.stringContaining(option) };
}

const seed = { flag: "true", theme: "dark", zip: "10115" };
const pairs = Object.entries(seed);
const records = pairs.map(([key, value]) => ({ key, value }));
const ndjson = records.map((record) => `${JSON.stringify(record)}\n`).join("");
const tsv = pairs.map((pair) => `${pair.join("\t")}\n`).join("");

describe("import", () => {
  test.each<[string, string, ...string[]]>([
    ["a map", JSON.stringify(seed)],
    ["pairs", JSON.stringify(pairs)],
    ["an array of records", JSON.stringify(records)],
    ["selected fields", ndjson, "--key", "key", "--value", "value"],
    ["CSV", `key,value\n${pairs.join("\n")}`],
  ])("the strings of %s stay strings", async (_, data, ...flags) => {
    const { seedMain, entries } = await newApplication();
    expect((await seedMain(data, ...flags)).code).toBe(0);
    expect(await entries()).toEqual(seed);
  });

  test.each<[string, string, ...string[]]>([
    ["NDJSON", ndjson],
    ["TSV", tsv],
    ["--format tsv", tsv, "--format", "tsv"],
  ])("%s, which may be an export, needs --store-as", async (_, data, ...flags) => {
    const { seedMain, entries } = await newApplication();
    expect(await seedMain(data, ...flags)).toMatchObject(refusal("--store-as string"));
    expect(await seedMain(data, ...flags, "--store-as", "json")).toMatchObject(refusal("not JSON"));
    expect(await entries()).toEqual({});
    await seedMain(data, ...flags, "--store-as", "string");
    expect(await entries()).toEqual(seed);
  });

  test("without --bucket, lines must name main, and then cause no warning", async () => {
    const { load, entries } = await newApplication();
    expect(await load(JSON.stringify(seed))).toMatchObject(refusal("--bucket main"));
    const lines = [5, "5", { a: 1 }].map((value, i) => ({ key: `${i}`, value, bucket: "main" }));
    const result = await load(lines.map((line) => JSON.stringify(line)).join("\n"));
    expect(result).toMatchObject({ code: 0, stderr: expect.not.stringContaining("warning") });
    expect(await entries()).toEqual({ 0: 5, 1: "5", 2: { a: 1 } });
  });

  test.each([
    '{"key":"a","valueBase64":"/w=="}',
    '{"keyBase64":"/w==","value":{}}',
    '{"key":"a","value":"{}"}\n{"key":"b","value":"text"}',
    'key,value\na,"{}"\nb,5',
    '{"key":"a","value":"[1]"}\n{"key":"b","value":2}',
  ])("%j is refused", async (data) => {
    const { seedMain, entries } = await newApplication();
    expect(await seedMain(data)).toMatchObject(refusal("--store-as raw"));
    expect(await entries()).toEqual({});
  });

  test.each(["main", "other"])(
    "a settings line does not make a file an export, when open uses %s",
    async (bucket) => {
      const { db, load } = await newApplication({ bucket });
      const settings = '{"bucket":"main","settings":{"consistent":true}}';
      const data = `${settings}\n{"key":"theme","value":"dark","bucket":"main"}\n`;
      expect(await load(data)).toMatchObject(refusal("--store-as string"));
      expect((await load(`${data}{"key":"n","value":5,"bucket":"main"}\n`)).code).toBe(0);
      expect((await db.client.bucket("main").get("theme")).value).toBe("dark");
    },
  );

  test("each kind of export is imported byte for byte", async () => {
    const source = await newApplication();
    await source.db.set("n", 5);
    await source.db.set("s", "5");
    const main = ["--bucket", "main"];
    const copies = async (flags: string[], ...importFlags: string[]) => {
      const target = await newApplication();
      const { bytes } = await source.run("export", ...flags);
      expect(
        (await target.load(bytes, ...(flags.length === 0 ? [] : main), ...importFlags)).code,
      ).toBe(0);
      const dump = ["scan", "--bucket", "main", "--hex"];
      expect((await target.run(...dump)).stdout).toBe((await source.run(...dump)).stdout);
    };
    await copies([...main, "--format", "csv"]);
    await copies([...main, "--format", "tsv"], "--format", "tsv");
    await source.run("put", "t", "text", "--store-as", "raw");
    await source.run("put", "--hex", "ff", "fe", "--store-as", "raw");
    for (const flags of [[], main, [...main, "--with-settings"]]) await copies(flags);
  });

  test("the default bucket of an export of all buckets does not go into main", async () => {
    const source = await newApplication();
    await source.db.client.set("k", 1);
    await source.db.set("m", 2);
    for (const flags of [[], ["--all-buckets"]]) {
      const { load, entries, db } = await newApplication();
      const { bytes } = await source.run("export", ...flags);
      expect(await load(bytes, "--bucket", "main")).toMatchObject(refusal("merged-buckets"));
      await load(bytes);
      expect([await entries(), await db.client.has("k")]).toEqual([{ m: 2 }, true]);
    }
  });
});

describe("put", () => {
  test("text becomes a string, and JSON keeps its type", async () => {
    const { path, run, entries } = await newApplication();
    await run("put", "greeting", "hello");
    await run("put", "n", "5");
    await run("put", "zip", "10115", "--store-as", "string");
    await run("put", "file", "--file", fileWith(Buffer.from('\ufeff{"a":"é"}\r\n', "utf16le")));
    await kvctl(["--db", path, "put", "stdin"], { input: 'a "b"' });
    const expected = { greeting: "hello", n: 5, zip: "10115", file: { a: "é" }, stdin: 'a "b"' };
    expect(await entries()).toEqual(expected);
  });

  test("a value that the application would misread is refused", async () => {
    const { run, entries } = await newApplication();
    for (const args of [
      ["k", "{a: 1}"],
      ["k", "1.10"],
      ["k", "12345678901234567890"],
      ["k", "--file", fileWith(Buffer.of(0x89, 0x50))],
      ["--hex", "6b", "68"],
      ["--hex", "ff", "31"],
    ])
      expect(await run("put", ...args)).toMatchObject(refusal("--store-as raw"));
    expect(await entries()).toEqual({});
  });

  test("an application with another encoding uses --store-as raw", async () => {
    const { db, run, entries } = await newApplication({ valueEncoding: "utf8" });
    await db.set("a", "text");
    expect(await run("put", "b", "hello")).toMatchObject(refusal("--store-as raw"));
    await run("put", "b", "hello", "--store-as", "raw");
    expect(await entries()).toEqual({ a: "text", b: "hello" });
  });

  test("another bucket of open needs --store-as for text", async () => {
    const { run, load, entries } = await newApplication({ bucket: "app" });
    expect(await run("put", "k", "hello", "--bucket", "app")).toMatchObject(refusal("--store-as"));
    expect(await load('{"zip":"1"}', "--bucket", "app")).toMatchObject(refusal("--store-as"));
    await run("put", "k", "hello", "--bucket", "app", "--store-as", "string");
    expect(await entries()).toEqual({ k: "hello" });
  });
});

test("the keys of open stay visible after its directory has grown into a cluster", async () => {
  const fixture = new NodeFixture();
  onTestFinished(() => fixture.close());
  const path = fixture.path("first");
  const local = await open(path, { node: { partitions: 4 } });
  await local.set("ada", 1);
  await local.close();
  const { address } = await fixture.start("first", { partitions: 4 });
  for (const name of ["second", "third"])
    await fixture.start(name, { partitions: 4, join: [address] });
  await using db = await open(`everwrite://${address}`);
  const remote = (...args: string[]) => kvctlInProcess(["-e", address, ...args]);
  const run = (...args: string[]) => kvctlInProcess(["--db", path, ...args]);
  expect((await remote("status", "--wait", "60s")).code).toBe(0);

  expect(await remote("get", "ada")).toMatchObject(refusal("--bucket main", 3));
  for (const args of [
    ["del", "ada"],
    ["del", "--prefix", "a"],
    ["scan", "--count"],
    ["put", "new", "1"],
    ["patch", "new", "{}"],
    ["increment", "ada"],
    ["watch", "ada"],
    ["versions", "ada"],
    ["import", fileWith('{"a":1}')],
    ["export"],
  ])
    expect(await remote(...args), args.join(" ")).toMatchObject(refusal("--bucket main"));
  await remote("put", "greeting", "hello", "--bucket", "main");
  expect((await db.get("greeting")).value).toBe("hello");

  expect(await run("get", "ada")).toMatchObject({ code: 0, stdout: "1" });
  expect(await run("del", "ada")).toMatchObject({ code: 0, stderr: "" });
  expect(await db.has("ada")).toBe(false);

  // A script that keeps keys in the default bucket continues to use it.
  await remote("put", "job", "x", "--default-bucket");
  for (const command of [remote, run]) {
    expect(await command("put", "job", "y")).toMatchObject({ code: 0, stderr: "" });
    expect(await command("get", "job")).toMatchObject({ stdout: "y", stderr: "" });
    expect(await command("del", "greeting")).toMatchObject(refusal("--bucket main"));
  }
  expect(await run("get", "greeting")).toMatchObject(refusal("main while the node runs", 3));
  expect(await remote("scan", "--count")).toMatchObject({
    ...refusal("--bucket main", 0),
    stdout: "1\n",
  });
});

describe("the directory of kvctl dev", () => {
  test("is not created in a database", async () => {
    const { path } = await newApplication();
    const result = await kvctl(["dev", "--nodes", "5", "--port", "0", "--data", path]);
    expect(result).toMatchObject(refusal("kvctl serve --data"));
    expect(existsSync(join(path, "n1"))).toBe(false);
  });

  test("does not become a database", async () => {
    const path = join(scratch(), "dev");
    mkdirSync(path, { mode: 0o700 });
    await (await open(join(path, "n1"), { node: { partitions: 4 } })).close();
    writeFileSync(join(path, "ports"), "1 2 3\n");
    await expect(open(path)).rejects.toThrow("kvctl dev --data");
    const serve = ["serve", "--data", path, "--listen", "127.0.0.1:0"];
    for (const args of [serve, ["--db", path, "put", "k", "v"]])
      expect(await kvctl(args)).toMatchObject(refusal("kvctl dev --data"));
    expect(existsSync(join(path, "CURRENT"))).toBe(false);
  });
});
