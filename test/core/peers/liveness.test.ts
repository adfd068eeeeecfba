import { expect, test } from "vitest";
import { Liveness } from "../../../src/core/peers/liveness.ts";

test("a new member is live although its link came up before the ring named it", () => {
  const liveness = new Liveness(1);
  liveness.linkChanged(2, true, 0);
  liveness.registerPeers([1, 2], 10);
  expect(liveness.isLive(2)).toBe(true);
});

test("a new ring does not make a failed peer live", () => {
  const liveness = new Liveness(1);
  liveness.linkChanged(2, false, 0);
  liveness.registerPeers([1, 2, 3], 10);
  liveness.tick(10_000);
  liveness.registerPeers([1, 2, 3], 10_010);
  expect(liveness.suspects()).toEqual([2, 3]);
});
