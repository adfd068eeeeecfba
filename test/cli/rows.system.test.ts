/** kvctl's data commands in row buckets. */
import { writeFileSync } from "node:fs";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { open } from "../../src/index.ts";
import { NodeFixture } from "../server/node-fixture.ts";
import { startWithOneNodeDown } from "../server/row-fixture.ts";
import { kvctlInProcess } from "./run-kvctl.ts";

const fixture = new NodeFixture();
afterAll(() => fixture.close());

test("scan reports a degraded row read, and its errors say which listing would succeed", async () => {
  const { node, kept, lost } = await startWithOneNodeDown(fixture);
  const run = (...args: string[]) =>
    kvctlInProcess([...args, "-e", node.address, "--bucket", "chat@rows", "--timeout", "1s"]);
  await run("put", `${lost}2`, "hinted");
  expect(await run("scan", "--prefix", kept, "--strict")).toMatchObject({
    code: 0,
    stdout: `${kept}1\tfirst\n`,
    stderr: "",
  });
  const { stderr } = await run("get", `${lost}2`);
  expect(stderr).toContain("degraded read");
  expect(await run("scan", "--prefix", lost)).toMatchObject({
    code: 0,
    stdout: `${lost}2\thinted\n`,
    stderr,
  });
  expect(await run("scan", "--prefix", lost, "--count")).toMatchObject({ stdout: "1\n", stderr });
  expect((await run("scan", "--prefix", lost, "--strict")).stderr).toContain("omit --strict");
  expect((await run("scan", "--prefix", "channel:")).stderr).toContain('includes the "/"');
});

describe.each([
  { target: "-e", bucket: "siblings@rows", settings: [] },
  { target: "-e", bucket: "lww@rows", settings: ["--resolver", "lww"] },
  { target: "-e", bucket: "consistent@rows", settings: ["--consistent"] },
  { target: "--db", bucket: "lww@rows", settings: ["--resolver", "lww"] },
  { target: "--db", bucket: "consistent@rows", settings: ["--consistent"] },
])("with $target, in $bucket", ({ target, bucket, settings }) => {
  const name = `${target}-${bucket}`;
  let location: string;
  const run = (...args: string[]) =>
    kvctlInProcess([target, location, ...args, "--bucket", bucket]);
  const printed = async (...args: string[]) => {
    const { code, stdout, stderr } = await run(...args);
    expect(code, stderr).toBe(0);
    return stdout;
  };

  beforeAll(async () => {
    location = target === "-e" ? (await fixture.start(name, { n: 1 })).address : fixture.path(name);
    if (target === "--db") await (await open(location)).close();
    const created = await kvctlInProcess([
      target,
      location,
      "bucket",
      "create",
      bucket,
      ...settings,
    ]);
    expect(created.code, created.stderr).toBe(0);
  });

  test("rows are written, listed and deleted", async () => {
    await printed("put", "a/1", "1");
    await printed("put", "a/2", "2");
    await printed("put", "b/1", "3");
    expect(await printed("get", "a/1")).toMatch(/^1\s*$/);
    expect(await printed("scan", "--prefix", "a/", "--reverse", "--strict")).toBe(
      "a/2\t2\na/1\t1\n",
    );
    await printed("del", "a/1");
    expect(await printed("export", "--prefix", "a/", "--format", "tsv")).toBe("a/2\t2\n");
    if (target === "--db") {
      const { stdout } = await kvctlInProcess(["--db", location, "scan", "--count"]);
      expect(stdout).toBe("2\n");
      return;
    }
    const partitionOf = async (key: string) =>
      JSON.parse(await printed("locate", key, "--json")).partition;
    expect(await partitionOf("a/2")).toBe(await partitionOf("a"));
    expect(await printed("trace", "get", "a/2")).toContain("total in kvctl");
    expect(JSON.parse(await printed("versions", "a/2", "--json")).replicas).toHaveLength(1);
  });

  test("a leading slash, and --strict over several partition keys, are refused", async () => {
    for (const args of [
      ["get", "/a"],
      ["put", "/a", "1"],
      ["watch", "--prefix", "/"],
      ["scan", "--strict"],
    ]) {
      const { code, stderr } = await run(...args);
      expect([code, stderr]).toEqual([2, expect.stringContaining("INVALID_ARGUMENT")]);
    }
  });

  test("an import names the line of a key with a leading slash, and can skip it", async () => {
    const path = fixture.path(`${name}.ndjson`);
    writeFileSync(path, '{"key":"c/1","value":"1"}\n{"key":"/c","value":"2"}\n');
    expect((await run("import", path, "--store-as", "raw")).stderr).toMatch(
      /line 2.*cannot begin with "\/"/,
    );
    expect((await run("import", path, "--store-as", "raw", "--on-error", "skip")).code).toBe(9);
    expect(await printed("scan", "--prefix", "c/", "--keys-only")).toBe("c/1\n");
  });
});
