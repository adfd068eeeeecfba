import { expect, test } from "vitest";
import type { StoreWork } from "../../../src/core/events.ts";
import { ExpirySweeps } from "./expiry-sweeps.ts";
import { keyFrom } from "./workload.ts";

test("an expired key counts once at each node, in the first sweep that covers its expiry", () => {
  const sweeps = new ExpirySweeps(1);
  const writes = [0, 100, 200, 900].map((expiresAt) => ({
    key: keyFrom(`k${expiresAt}`),
    change: { expiresAt },
  }));
  sweeps.recordStoreWork(0, 1, { kind: "write-batch", writes } as StoreWork);
  const sweep = (at: number, node: number, expiredBefore: number): void => {
    const watermark = { round: at, events: [], expiredBefore };
    sweeps.recordStoreWork(at, node, { kind: "install-watermark", partition: 0, watermark });
  };
  sweep(1_000, 1, 500);
  sweep(2_000, 1, 600);
  sweep(3_000, 2, 1_000);
  expect(sweeps.sweptKeysMax(0, 999)).toBe(0);
  expect(sweeps.sweptKeysMax(0, 2_500)).toBe(2);
  expect(sweeps.sweptKeysMax(1_500, 2_500)).toBe(0);
  expect(sweeps.sweptKeysMax(0, 3_000)).toBe(3);
});
