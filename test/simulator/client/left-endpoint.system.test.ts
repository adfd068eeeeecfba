import { expect, test, vi } from "vitest";
import { runInBucket } from "./scenario.ts";

test("a client avoids a configured endpoint whose node has left", () =>
  runInBucket("lww", { nodes: 4 }, async (scenario) => {
    const { cluster, network } = scenario;
    const db = await scenario.via([1, 4]);
    await cluster.admin(1, "leave", { node: 4 });
    const hasLeft = () => cluster.ringOf(1).members.some(({ state }) => state === "left");
    await cluster.runUntil(hasLeft, 120_000);
    await cluster.run(20);
    const run = vi.spyOn(network.requestServiceOf(4)!, "run");
    for (let i = 0; i < 6; i++) await scenario.settle(db.set(`k${i}`, i));
    expect([hasLeft(), run.mock.calls.length]).toEqual([true, 0]);
  }));
