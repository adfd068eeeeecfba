import { Socket } from "node:net";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { Client } from "../../src/client/api.ts";
import { connect } from "../../src/client/client.ts";
import type { RunningNode } from "../../src/server/server.ts";
import { startCluster, waitUntilSettled } from "../server/cluster-fixture.ts";
import { NodeFixture } from "../server/node-fixture.ts";
import { text } from "./fake-node.ts";

const fixture = new NodeFixture();
let nodes: RunningNode[] = [];
let aware: Client;
let any: Client;

/** Destroys a node's inbound sockets to simulate a crash, and returns their number. */
function destroyInboundSockets({ address }: RunningNode): number {
  const port = Number(address.split(":").at(-1));
  const { _getActiveHandles: handles } = process as unknown as { _getActiveHandles(): unknown[] };
  const accepted = handles
    .call(process)
    .filter((handle) => handle instanceof Socket && handle.localPort === port) as Socket[];
  for (const socket of accepted) socket.destroy();
  return accepted.length;
}

beforeAll(async () => {
  nodes = await startCluster(fixture);
  const addresses = nodes.map(({ address }) => address);
  aware = await connect(addresses);
  any = await connect(addresses, { routing: "any" });
});

afterAll(async () => {
  await Promise.all([aware?.close(), any?.close()]);
  await fixture.close();
});

test("both routing modes read the same data, and a scan yields each key once", async () => {
  const bucket = aware.bucket("scanned");
  const keys = Array.from({ length: 100 }, (_, i) => `key ${i}`).sort();
  await Promise.all(keys.map((key) => bucket.put(key, key)));
  expect((await any.bucket("scanned").getMany(keys)).map(({ value }) => text(value))).toEqual(keys);
  for (const client of [aware, any]) {
    const seen: string[] = [];
    for await (const [key, { value }] of client.bucket("scanned").scan({ prefix: "key" })) {
      seen.push(text(key));
      expect(text(value)).toBe(text(key));
    }
    expect(seen.sort()).toEqual(keys);
  }
});

test("concurrent updates of one key lose no changes", async () => {
  const add = (item: string) => (values: Uint8Array[]) => {
    const items = values.flatMap((value) => JSON.parse(text(value)) as string[]);
    return JSON.stringify([...new Set([...items, item])].sort());
  };
  const items = ["a", "b", "c", "d", "f", "g", "h", "i"];
  await Promise.all(
    items.map((item, i) => (i % 2 === 0 ? aware : any).update("rivals", add(item))),
  );
  const { context } = await aware.update("rivals", add("e"));
  const { value } = await any.get("rivals");
  expect(JSON.parse(text(value))).toEqual([...items, "e"].sort());
  await any.delete("rivals", { context });
  expect((await aware.get("rivals")).values).toEqual([]);
});

test("a session reads its writes with r = w = 1, including after resuming in another client", async () => {
  const session = aware.session();
  for (let i = 0; i < 30; i++) {
    const { context } = await session.get("session", { r: 1 });
    await session.put("session", String(i), { w: 1, context });
    expect((await session.get("session", { r: 1 })).values.map(text)).toContain(String(i));
  }
  const resumed = any.session(session.token);
  expect((await resumed.get("session", { r: 1 })).values.map(text)).toContain("29");
});

test("all calls succeed while one node crashes", async () => {
  const [, , third] = nodes as [RunningNode, RunningNode, RunningNode];
  let shouldStop = false;
  const done: string[] = [];
  const worker = async (client: Client, name: string): Promise<void> => {
    for (let i = 0; !shouldStop || i < 20; i++) {
      const key = `${name} ${i}`;
      await client.put(key, key, { timeoutMs: 2500 });
      expect(text((await client.get(key, { timeoutMs: 2500 })).value)).toBe(key);
      done.push(key);
    }
  };
  const workers = Array.from({ length: 8 }, (_, i) =>
    worker(i % 2 === 0 ? aware : any, `lane ${i}`),
  );
  await expect.poll(() => done.length).toBeGreaterThan(40);
  // Destroy the sockets before close() can announce the shutdown to clients, so that in-flight
  // requests are lost as in a crash.
  expect(destroyInboundSockets(third)).toBeGreaterThan(1);
  await third.close();
  const closedAt = done.length;
  await expect.poll(() => done.length).toBeGreaterThan(closedAt + 80);
  shouldStop = true;
  await Promise.all(workers);
  nodes[2] = await fixture.start("n3");
  await waitUntilSettled(nodes);
});

test("calls fail with NO_ENDPOINT while all nodes are down and succeed after a restart", async () => {
  await aware.put("before", "1", { w: 3 });
  const addresses = nodes.map(({ address }) => address);
  await Promise.all(nodes.map((node) => node.close()));
  for (const client of [aware, any]) {
    const started = performance.now();
    const error = await client.put("during", "2", { timeoutMs: 300 }).catch((e: unknown) => e);
    expect(performance.now() - started).toBeLessThan(4_000);
    expect(error).toMatchObject({ code: "NO_ENDPOINT", applied: "no" });
    for (const address of addresses) expect(String(error)).toContain(address);
  }
  // Use r = 1 because the first node to restart cannot form a quorum of two.
  const early = aware.get("before", { r: 1, timeoutMs: 30_000 });
  nodes = [];
  for (const name of ["n1", "n2", "n3"]) nodes.push(await fixture.start(name));
  expect(text((await early).value)).toBe("1");
  await waitUntilSettled(nodes);
  for (const client of [aware, any]) {
    const { context } = await client.get("after");
    await client.put("after", "3", { context });
    expect(text((await client.get("after")).value)).toBe("3");
  }
});
