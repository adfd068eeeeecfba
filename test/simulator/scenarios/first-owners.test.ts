/** Tests how a cluster that was upgraded gets the first owners of a new one. */
import { expect, test } from "vitest";
import { get, Scenario, set } from "../consistent/scenario.ts";

test("a change of weight groups the first owners, moves no data and keeps consistent keys", async () => {
  const scenario = await Scenario.start();
  const { cluster } = scenario;
  const firstOwners = () => new Set(cluster.ring.owners.map(([first]) => first));
  expect(firstOwners().size).toBe(3);
  scenario.name = scenario.keyIn(1);
  await scenario.call(1, set(10));
  for (const weight of [2, 1])
    expect(await cluster.admin(1, "weight", { node: 1, weight })).toMatchObject({ moves: 0 });
  expect(firstOwners().size).toBe(1);
  expect(await scenario.call(3, get)).toMatchObject({ outcome: "ok", result: 10 });
});
