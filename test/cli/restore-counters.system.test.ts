/** A deleted counter keeps the counts that the delete saw, and a restore writes the same counts again. */
import { join } from "node:path";
import { afterAll, expect, test } from "vitest";
import { NodeFixture } from "../server/node-fixture.ts";
import { kvctlInProcess, scratch } from "./run-kvctl.ts";

const fixture = new NodeFixture();
afterAll(() => fixture.close());

test("a counter is restored into its dropped bucket, and keeps counting", async () => {
  const { address } = await fixture.start("node", { n: 1 });
  const run = async (...args: string[]) => {
    const result = await kvctlInProcess(["-e", address, ...args]);
    expect(result).toMatchObject({ code: 0 });
    return result.stdout;
  };
  const file = join(scratch(), "backup");
  await run("bucket", "create", "hits");
  await run("increment", "--bucket", "hits", "k", "100");
  await run("backup", "create", file);
  await run("bucket", "drop", "hits", "--yes");
  await run("backup", "restore", file, "--yes");
  expect(await run("increment", "--bucket", "hits", "k")).toBe("101\n");
});

test("a put without a context brings back a deleted counter", async () => {
  const client = await (await fixture.start("blind", { n: 1 })).client();
  await client.increment("k", 100);
  const { value } = await client.get("k");
  await client.delete("k");
  await client.put("k", value!);
  expect([await client.getNumber("k"), await client.increment("k")]).toEqual([100, 101]);
  await client.close();
});
