/** Tests that a cluster whose nodes all lack CPU time does not add to its own load. */
import { expect, test } from "vitest";
import { runInBucket } from "./scenario.ts";

test("writes that are slow on every node cause no hints and few forwards", () =>
  runInBucket("siblings", { nodes: 6, diskMsMax: 2 }, async ({ cluster, network }) => {
    const client = await network.connect({ timeoutMs: 20_000 });
    for (const id of cluster.ids) {
      cluster.setCpuQuota(id, { runMs: 1, periodMs: 350 });
      cluster.setSyncDelay(id, 400);
      await cluster.run(50);
    }
    await cluster.run(4_000);
    const sent = { write: 0, forward: 0 };
    cluster.intercept = (_from, _to, { kind }) => void sent[kind]++;
    const write = async (caller: number) => {
      for (let i = 0; i < 5; i++) await client.put(`key ${caller} ${i}`, "value");
    };
    await cluster.settle(Promise.all(Array.from({ length: 30 }, (_, caller) => write(caller))));
    expect(sent.write).toBeGreaterThan(0);
    // Of 150 puts, only a hedge past silent owners is forwarded.
    expect(sent.forward).toBeLessThan(15);
    expect(cluster.notices.filter(({ notice }) => notice.kind === "hint-kept").length).toBe(0);
  }));
