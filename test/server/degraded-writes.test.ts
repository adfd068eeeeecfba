/** Tests deletes and overwrites through each interface while the only owner of the key is down. */
import { afterAll, beforeAll, expect, test } from "vitest";
import type { Client, RunningNode } from "../../src/index.ts";
import { kvctlInProcess } from "../cli/run-kvctl.ts";
import { startCluster } from "./cluster-fixture.ts";
import { send } from "./http/http-client.ts";
import { NodeFixture } from "./node-fixture.ts";

const fixture = new NodeFixture();
let node: RunningNode;
let client: Client;
/** Stored keys that the stopped node owns. Each test takes its own. */
const unreachable: string[] = [];
const reachable: string[] = [];

beforeAll(async () => {
  const [first, owner] = await startCluster(fixture, [{ n: 1 }, {}]);
  node = first;
  client = await fixture.connect(node);
  const keys = Array.from({ length: 60 }, (_, i) => `k${i}`);
  await client.setMany(keys.map((key) => [key, "old"]));
  await owner.close();
  for (const key of keys) ((await client.get(key)).degraded ? unreachable : reachable).push(key);
});
afterAll(() => fixture.close());

const calls: Record<string, (key: string) => Promise<unknown>> = {
  delete: (key) => client.delete(key),
  set: (key) => client.set(key, "new"),
  update: (key) => client.update(key, () => "new"),
  "session.set": (key) => client.session().set(key, "new"),
  deleteMany: async (key) => (await client.deleteMany([key]))[0],
  setMany: async (key) => (await client.setMany([[key, "new"]]))[0],
};

test.each(Object.keys(calls))("%s reports a degraded read, also when repeated", async (name) => {
  const key = unreachable.pop()!;
  expect(await calls[name]!(key)).toMatchObject({ acks: 1, degraded: true });
  expect(await calls[name]!(key)).toMatchObject({ acks: 1, degraded: true });
  expect(await calls[name]!(reachable.pop()!)).not.toHaveProperty("degraded");
});

test.each(["PUT", "DELETE"])("%s reports a degraded read in a header", async (method) => {
  const write = async (key?: string) => {
    const { status, headers } = await send(node, `${method} /v1/kv/${key}`);
    return [status, headers["everwrite-degraded"]];
  };
  expect(await write(unreachable.pop())).toEqual([204, "true"]);
  expect(await write(reachable.pop())).toEqual([204, undefined]);
});

test.each([
  ["del", []],
  ["del", ["--r", "1"]],
  ["put", ["new"]],
])("kvctl %s %j warns about a degraded read", async (command, rest) => {
  const run = (key = "") => kvctlInProcess(["-e", node.address, "--json", command, key, ...rest]);
  const degraded = await run(unreachable.pop());
  expect([degraded.code, JSON.parse(degraded.stdout).degraded]).toEqual([0, true]);
  expect(JSON.parse(degraded.stderr).warning.code).toBe("WRITE_DEGRADED");
  expect((await run(reachable.pop())).stderr).toBe("");
});

test("a strict delete fails instead", async () => {
  await expect(client.delete(unreachable.pop()!, { strict: true })).rejects.toMatchObject({
    code: "QUORUM_UNAVAILABLE",
    applied: "no",
  });
});
