/** Tests `set`, `del --prefix` and the expiry time in `get --json`, on a database and a cluster. */
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { newDatabase } from "./run-kvctl.ts";
import { startCluster, type TestCluster } from "./serve-process.ts";

let cluster: TestCluster;
beforeAll(async () => {
  cluster = await startCluster(1);
});
afterAll(() => cluster.close());

describe.each([
  ["--db", newDatabase],
  ["-e", () => cluster],
])("with %s", (_, target) => {
  test("set behaves like put", async () => {
    const { run } = target();
    await run("set", "set", "first");
    await run("set", "set", "set");
    expect((await run("get", "set")).stdout).toBe("set");
    expect((await run("set", "set", "--json")).stderr).toContain("could be an option");
  });

  test("get --json prints the stored expiry time", async () => {
    const { run } = target();
    await run("put", "session", "v", "--ttl", "1h");
    const { expiresAt } = JSON.parse((await run("export", "--prefix", "session")).stdout);
    expect(expiresAt).toBeGreaterThan(Date.now());
    expect(JSON.parse((await run("get", "session", "--json")).stdout)).toMatchObject({ expiresAt });
    await run("put", "session", "v");
    expect((await run("get", "session", "--json")).stdout).not.toContain("expiresAt");
  });

  test("del --prefix deletes only matching keys and rejects ambiguous arguments", async () => {
    const { run } = target();
    for (const key of ["a", "a:", "a:1", "a;"]) await run("put", key, "v");
    for (const args of [[], ["--prefix", ""], ["a", "--prefix", "a"], ["--prefix=a"]]) {
      expect((await run("del", ...args)).code).toBe(2);
    }
    expect(await run("del", "--prefix", "a:")).toMatchObject({
      code: 0,
      stdout: "deleted 2 keys\n",
    });
    expect((await run("get", "a:1")).code).toBe(3);
    const rest = await run("del", "--hex", "--prefix", "61", "--json");
    expect(JSON.parse(rest.stdout)).toEqual({ deleted: true, count: 2 });
  });
});
