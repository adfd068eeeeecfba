/** `kvctl patch` on each kind of target, and the commands that copy a patched object. */
import { existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { open, type RunningNode } from "../../src/index.ts";
import { NodeFixture } from "../server/node-fixture.ts";
import { kvctl, kvctlInProcess, newDatabase, scratch } from "./run-kvctl.ts";

const fixture = new NodeFixture();
let node: RunningNode;

beforeAll(async () => {
  node = await fixture.start("node", { n: 1 });
  await (await open(fixture.path("opened"), { node: { partitions: 4 } })).close();
});
afterAll(() => fixture.close());

const targets: Record<string, () => string[]> = {
  "a cluster": () => ["-e", node.address],
  "an engine's directory": () => ["--db", fixture.path("engine")],
  "a directory of open": () => ["--db", fixture.path("opened"), "--bucket", "main"],
};

describe.each(Object.keys(targets))("on %s", (name) => {
  const run = (...args: string[]) => kvctlInProcess([...args, ...targets[name]!()]);

  test("fields are added and removed, and keep every digit", async () => {
    await run("patch", "cart", '{"pen": 2, "book": true}', "--initial-ttl", "1h");
    const fields = '{"id": 12345678901234567890, "book": null, "__proto__": 1}';
    const patched = await run("patch", "cart", fields, "--initial-ttl", "9h", "--json");
    expect(JSON.parse(patched.stdout)).toMatchObject({ patched: true, fields: 3 });
    const { value, expiresAt } = JSON.parse((await run("get", "cart", "--json")).stdout);
    expect(value).toBe('{"__proto__":1,"id":12345678901234567890,"pen":2}');
    expect(expiresAt).toBeLessThan(Date.now() + 3_601_000);
  });

  test("a value that is no object exits 4", async () => {
    await run("put", "name", "Ada");
    const { code, stderr } = await run("patch", "name", '{"a": 1}', "--json");
    expect([code, stderr]).toEqual([4, expect.stringContaining("WRONG_TYPE")]);
  });
});

test("the fields may come from stdin, or from a file with a byte order mark", async () => {
  const db = newDatabase();
  const file = join(scratch(), "fields.json");
  writeFileSync(file, '\ufeff{"a": "é"}\r\n');
  await db.run("patch", "k", "--file", file);
  await kvctl(["--db", db.path, "patch", "k"], { input: '{"b": 2}\n' });
  expect((await db.run("get", "k")).stdout).toBe('{"a":"é","b":2}');
  writeFileSync(file, Buffer.from('\ufeff{"a": 1}', "utf16le"));
  await db.run("patch", "k", "--file", file);
  expect((await db.run("get", "k")).stdout).toBe('{"a":1,"b":2}');
  writeFileSync(file, Buffer.from('{\n"a": "é"}', "latin1"));
  expect((await db.run("patch", "k", "--file", file)).stderr).toContain(
    "line 2 is not valid UTF-8",
  );
});

test.each([
  ["Windows PowerShell", ["{pen: 2}"], "--file"],
  ["cmd.exe", ["'{pen:2}'"], "--file"],
  ["cmd.exe, at a space", ["'{pen:", "2}'"], "double quotes"],
  ["a user who leaves a comma", ['{"a": 1,}'], "trailing comma (line 1, column 9)"],
  ["a user who passes an array", ["[1]"], "JSON object"],
])("the argument from %s exits 2 and creates no database", async (_, args, remedy) => {
  const db = newDatabase();
  const { code, stderr } = await db.run("patch", "k", ...args);
  expect([code, stderr, existsSync(db.path)]).toEqual([2, expect.stringContaining(remedy), false]);
});

test("export, backup and restore carry the object, which can be patched again", async () => {
  const run = ({ address }: RunningNode, ...args: string[]) =>
    kvctlInProcess(["-e", address, ...args]);
  await run(node, "patch", "k", '{"a": 1, "b": 2}', "--bucket", "carts");
  const exported = await run(node, "export", "--bucket", "carts");
  expect(JSON.parse(exported.stdout)).toEqual({ key: "k", value: '{"a":1,"b":2}' });
  const file = join(scratch(), "backup");
  expect((await run(node, "backup", "create", file)).code).toBe(0);
  const other = await fixture.start("restored", { n: 1 });
  expect((await run(other, "backup", "restore", file)).code).toBe(0);
  await run(other, "patch", "k", '{"a": null, "c": 3}', "--bucket", "carts");
  expect((await run(other, "get", "k", "--bucket", "carts")).stdout).toBe('{"b":2,"c":3}');
});

test("an object that a merge took over 1 MiB is exported, imported and restored", async () => {
  const run = ({ address }: RunningNode, ...args: string[]) =>
    kvctlInProcess(["-e", address, ...args]);
  const source = await fixture.start("large", { n: 1 });
  const object = { a: "x".repeat(900_000), b: "y".repeat(900_000) };
  const client = await source.client();
  await expect(client.putSiblings("k", [{ value: "x".repeat(1_800_000) }])).rejects.toMatchObject({
    code: "VALUE_TOO_LARGE",
  });
  await client.putSiblings("k", [{ value: JSON.stringify(object) }]);
  await client.close();
  const [backup, lines] = [join(scratch(), "large"), join(scratch(), "large.ndjson")];
  expect((await run(source, "backup", "create", backup)).code).toBe(0);
  expect((await run(source, "export", "--out", lines)).code).toBe(0);
  const target = await fixture.start("large-restored", { n: 1 });
  for (const command of [
    ["backup", "restore", backup],
    ["import", lines],
  ]) {
    expect(await run(target, ...command)).toMatchObject({ code: 0 });
    expect(JSON.parse((await run(target, "get", "k")).stdout)).toEqual(object);
    expect((await run(target, "patch", "k", '{"a": null}')).code).toBe(0);
    expect(JSON.parse((await run(target, "get", "k")).stdout)).toEqual({ b: object.b });
  }
});

test("versions names each field", async () => {
  const run = (...args: string[]) => kvctlInProcess(["-e", node.address, ...args]);
  await run("patch", "described", '{"pen": 2}');
  expect((await run("versions", "described")).stdout).toContain("field pen: 2");
});
