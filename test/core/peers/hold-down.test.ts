/** Tests how long a node waits before it leads again. */
import { expect, test } from "vitest";
import { HoldDown } from "../../../src/core/peers/hold-down.ts";

/** Returns the hold-down in seconds after each failure. A failure lasts one second. */
function holdDownsAfter(startSeconds: number[]): number[] {
  const holdDown = new HoldDown();
  return startSeconds.map((at) => {
    holdDown.onFailure(at * 1_000);
    holdDown.onRecovery((at + 1) * 1_000);
    return holdDown.remainingMs((at + 1) * 1_000) / 1_000;
  });
}

test("each failure doubles the hold-down, up to a limit", () => {
  expect(holdDownsAfter([0, 5, 10, 15, 20, 25, 30])).toEqual([10, 20, 40, 80, 160, 320, 320]);
});

test("a failure just after a recovery counts as the same one", () => {
  expect(holdDownsAfter([0, 1.5])).toEqual([10, 10]);
});

test("failures are forgotten ten minutes after the hold-down", () => {
  expect(holdDownsAfter([0, 600, 1_300])).toEqual([10, 20, 10]);
});
