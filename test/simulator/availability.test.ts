/** A cluster serves requests as long as enough nodes are up to form a quorum. */
import { expect, test } from "vitest";
import type { NodeId } from "../../src/core/base/ids.ts";
import { SimCluster } from "./cluster.ts";
import { get, put } from "./scenario-steps.ts";

const quorums = [
  { r: 1, w: 1 },
  { r: 2, w: 2 },
  { r: 3, w: 3 },
] as const;

function subsetsOf(ids: readonly NodeId[]): readonly (readonly NodeId[])[] {
  const [first, ...others] = ids;
  if (first === undefined) return [[]];
  return subsetsOf(others).flatMap((rest) => [rest, [first, ...rest]]);
}

test("every subset of four nodes that forms a quorum serves all keys", async () => {
  const world = new SimCluster({ seed: 461, nodes: 4, partitions: 8 });
  await world.start();
  const keys = Array.from({ length: 8 }, (_, i) => `key ${i}`);
  for (const key of keys) await put(world, 1, key, "first");
  await world.run(5_000);
  for (const down of subsetsOf(world.ids).filter(({ length }) => length < 4)) {
    for (const id of down) world.crash(id, 1);
    await world.run(6_000);
    for (const { r, w } of quorums.filter((each) => each.w <= 4 - down.length)) {
      for (const [i, key] of keys.entries()) {
        const at = world.live[i % world.live.length] ?? 1;
        const where = `${key} at node ${at} without ${down.join(" ")}, w ${w}`;
        // An empty result must be marked as degraded.
        const { values, context, degraded } = await get(world, at, key, r);
        expect(values.length > 0 || degraded, where).toBe(true);
        expect(await put(world, at, key, `${where}`, { w, context }), where).toMatchObject({
          kind: "stored",
        });
      }
    }
    for (const id of down) await world.restart(id);
    await world.run(10_000);
  }
  expect(world.watch.wrongs).toEqual([]);
});
