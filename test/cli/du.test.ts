/** `kvctl du`. */
import { afterAll, beforeAll, expect, test } from "vitest";
import { PrefixSizes } from "../../bin/data/prefix-sizes.ts";
import { open } from "../../src/index.ts";
import { AuthFixture } from "../server/auth-fixture.ts";
import { kvctlInProcess, newDatabase } from "./run-kvctl.ts";

const fixture = new AuthFixture();
const admin = fixture.token("admin", "admin");
const scoped = fixture.token("tenant", "read", { prefixes: ["shop:t/1/"] });
let address: string;
afterAll(() => fixture.close());

const du = (line: string, token = admin) =>
  kvctlInProcess(["-e", address, "du", ...line.split(" ")], { env: { KVCTL_TOKEN: token } });
const rowsOf = ({ stdout }) => JSON.parse(stdout).prefixes.map(Object.values);

beforeAll(async () => {
  const node = await fixture.start("node", { n: 1, tokenFile: fixture.writeTokens() });
  address = node.address;
  const client = await fixture.connect(node, { token: admin });
  await client.createBucket("main", { consistent: true });
  const shop = client.bucket("shop");
  await shop.setMany([
    ["t/1/a/x", "123"],
    ["t/1/b", "12345"],
    ["t/10/a", "x".repeat(94)],
    ["t/note", "1234"],
    ["t/1/deleted", "1"],
  ]);
  await shop.delete("t/1/deleted");
  await shop.put("t/1/expired", "1", { expiresAt: 1_000_000_000_000 });
  await shop.putSiblings("t/2/c", [{ value: "1234567890" }, { value: "0987654321" }]);
  await client.bucket("odd").setMany([
    ["\u001b[2J\n::a", "1"],
    [Uint8Array.of(255, 58, 58, 1), "1"],
  ]);
});

test("du lists the largest prefixes, with all siblings and without deleted or expired values", async () => {
  expect(await du("--bucket shop --prefix t/ --limit 2")).toMatchObject({
    code: 0,
    stderr: "",
    stdout: `bytes   share  keys  prefix
100 B   64.5%     1  t/10/
 25 B   16.1%     1  t/2/
 30 B   19.4%     3  (2 more)
155 B  100.0%     5  (total)
`,
  });
});

test("--depth counts the separators after the prefix, and a key with fewer is its own row", async () => {
  expect(rowsOf(await du("--bucket shop --prefix t/1/ --json"))).toEqual([
    ["t/1/a/", 1, 10],
    ["t/1/b", 1, 10],
  ]);
  expect(rowsOf(await du("--bucket shop --depth 2 --json"))).toEqual([
    ["t/10/", 1, 100],
    ["t/2/", 1, 25],
    ["t/1/", 2, 20],
    ["t/note", 1, 10],
  ]);
  expect(rowsOf(await du("--bucket shop --prefix t/1 --depth 0 --json"))).toEqual([
    ["t/1", 3, 120],
  ]);
});

test("control characters and binary keys are escaped", async () => {
  const { stdout } = await du("--bucket odd --separator ::");
  expect(stdout).toContain("\\x1b[2J\\n::\n");
  expect(stdout).toContain("\\xff::\n");
  const { prefixes } = JSON.parse((await du("--bucket odd --separator :: --json")).stdout);
  expect(prefixes[1]).toEqual({ prefixBase64: "/zo6", keys: 1, bytes: 5 });
  expect((await du("--bucket odd --limit 1")).stderr).toContain("pass --separator");
});

test("a scoped token can measure only its prefix", async () => {
  const { total } = JSON.parse((await du("--bucket shop --prefix t/1/ --json", scoped)).stdout);
  expect(total).toEqual({ keys: 2, bytes: 20 });
  expect(await du("--bucket shop --prefix t/1", scoped)).toMatchObject({ code: 8, stdout: "" });
});

test("a missing or misspelt bucket is reported", async () => {
  expect((await du("--prefix t/")).stderr).toContain("pass --bucket main");
  expect((await du("--bucket shoop")).stderr).toContain("check the name");
});

test.each(["--depth -1", "--depth x", "--limit 0", "--separator "])(
  "%s is refused",
  async (flag) => {
    expect(await du(`--bucket shop ${flag}`)).toMatchObject({ code: 2, stdout: "" });
  },
);

test("--db measures an engine, and the bucket main of a directory of open", async () => {
  const engine = newDatabase();
  await engine.run("put", "a/1", "xy");
  expect(rowsOf(await engine.run("du", "--json"))).toEqual([["a/", 1, 5]]);
  const directory = newDatabase();
  const db = await open(directory.path);
  await db.set("a/1", "xy");
  await db.close();
  expect(rowsOf(await directory.run("du", "--json"))).toEqual([["a/", 1, 7]]);
});

test("the largest prefixes are exact although most rows were discarded", () => {
  const grouping = { prefix: Buffer.alloc(0), separator: Buffer.from("/"), depth: 1, limit: 3 };
  const sizes = new PrefixSizes(grouping);
  const all = Array.from({ length: 1000 }, (_, i) => ({
    prefix: Buffer.from(`${1000 + i}/`),
    keys: 2,
    bytes: 12 + ((i * 7919) % 1000),
  }));
  for (const { prefix, bytes } of all) {
    sizes.add(Buffer.from(`${prefix}a`), 0);
    sizes.add(Buffer.from(`${prefix}b`), bytes - 12);
  }
  const { prefixes, others } = sizes.report();
  expect(prefixes).toEqual(all.sort((a, b) => b.bytes - a.bytes).slice(0, 3));
  expect(others).toMatchObject({ prefixes: 997, keys: 1994 });
});
