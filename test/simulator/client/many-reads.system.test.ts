/** The reads of a large `getMany` share their leaders' confirmations. */
import { expect, test } from "vitest";
import { healthyNetwork } from "../harness/network.ts";
import { runInBucket } from "./scenario.ts";

/** With a fixed delay, the messages of one frame also arrive together. */
const conditions = { ...healthyNetwork, delayMsMin: 0.5, delayMsMax: 0.5 };
const partitions = 64;
/** The first 512 keys are ordered apart from the rest. */
const entries = Array.from({ length: 600 }, (_, i) => [`key ${i}`, i] as const);

test("getMany returns its results in input order, with few confirmations for each partition", () =>
  runInBucket("consistent", { conditions, partitions }, async (scenario) => {
    const { cluster } = scenario;
    const connect = () => scenario.via([1, 2, 3], { routing: "aware" });
    await scenario.settle((await connect()).setMany(entries));
    // A new client has small request windows.
    const bucket = await connect();
    const confirmations = new Set<string>();
    cluster.beforeEffect = (node, effect) => {
      if (effect.kind !== "send" || effect.message.kind !== "ballot-requests") return;
      for (const { id } of effect.message.requests) confirmations.add(`${node} ${id}`);
    };
    const keys = ["key 7", "absent", ...entries.map(([key]) => key)];
    const found = await scenario.settle(bucket.getMany(keys));
    expect(found.map(({ value }) => value)).toEqual([7, undefined, ...entries.map(([, i]) => i)]);
    expect(confirmations.size).toBeLessThan(2.5 * partitions);
  }));
