/** Nodes join a cluster that serves requests. */
import { expect, test } from "vitest";
import type { NodeId } from "../../src/core/base/ids.ts";
import { Ring } from "../../src/core/ring/ring.ts";
import { SimCluster } from "./cluster.ts";
import { checkHistory } from "./history-checker.ts";
import { readReplicas } from "./inspect.ts";
import { startClient } from "./load.ts";
import { keyFrom } from "./workload.ts";

const keys = Array.from({ length: 40 }, (_, i) => `key ${i}`);

function ringAt(world: SimCluster, node: NodeId): Ring {
  return new Ring(world.ringOf(node), node);
}

test("a single node grows to five under write load", async () => {
  const world = new SimCluster({ seed: 21, nodes: 1, w: 1, r: 1, tickMs: 10 });
  await world.start();
  const { client, history } = startClient(world, { keys, seed: 5, ms: 60_000 });
  for (let i = 0; i < 4; i++) {
    await world.run(3_000);
    await world.join(world.ids[i] ?? 1);
  }
  await world.run(80_000);
  const ring = ringAt(world, 1);
  expect(ring.state.moves).toEqual([]);
  const owned = world.ids.map((id) => ring.state.owners.filter((row) => row.includes(id)).length);
  expect(Math.max(...owned) - Math.min(...owned)).toBeLessThanOrEqual(1);
  expect(checkHistory(history, await readReplicas(world, keys))).toEqual([]);
  expect(client.failedAttempts).toBe(0);
  expect(history.filter(({ outcome }) => outcome === "acked").length).toBeGreaterThan(500);
});

test("a new node does not report existing keys as missing", async () => {
  const world = new SimCluster({ seed: 22, nodes: 3 });
  await world.start();
  const { history } = startClient(world, { keys, seed: 6, ms: 5_000 });
  await world.run(8_000);
  const id = await world.join(2);
  // Read through the new node before its transfers complete.
  const { client: reader } = startClient(world, { keys, seed: 7, ms: 0, name: "reader" });
  for (const key of keys) {
    const acked = history.filter((write) => write.key === key && write.outcome === "acked");
    const last = acked.at(-1);
    if (last?.value === undefined) continue;
    const result = await world.runRequest(id, {
      kind: "get",
      key: keyFrom(key),
      r: undefined,
      strict: false,
      deadlineMs: 2_000,
      trace: false,
    });
    if (result?.kind !== "found") throw new Error(`${key}: ${JSON.stringify(result)}`);
    expect(result.values.length, key).toBeGreaterThan(0);
  }
  expect(reader.failedAttempts).toBe(0);
});

test("two concurrent joins succeed, and all nodes agree on the ring", async () => {
  const world = new SimCluster({ seed: 23, nodes: 3 });
  await world.start();
  const first = world.join(1);
  const second = world.join(2);
  await world.run(40_000);
  expect(new Set([await first, await second]).size).toBe(2);
  const epochs = new Set(world.ids.map((id) => world.ringOf(id).epoch));
  expect(epochs.size).toBe(1);
  expect(world.ringOf(1).members).toHaveLength(5);
});
