import { expect, test } from "vitest";
import { Samples } from "../../../src/core/peers/samples.ts";

test.each([
  ["just below the limit for 10 s", Array(10).fill(70), true],
  ["just below the limit for 40 s", Array(40).fill(70), false],
  ["around the limit", Array.from({ length: 100 }, (_, i) => (i % 20 < 5 ? 110 : 90)), true],
  ["below half of the limit", [40, 40, 40], false],
])("a long delay that then stays %s", (_, delays, expected) => {
  const samples = new Samples();
  let hasExceeded = false;
  for (const ms of [500, 500, 500, ...delays]) {
    samples.add(ms);
    hasExceeded = samples.exceeds(100, hasExceeded);
  }
  expect(hasExceeded).toBe(expected);
});
