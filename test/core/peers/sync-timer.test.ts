/** Tests the measurement of one sync from the completions of writes. */
import { expect, test } from "vitest";
import { SyncTimer } from "../../../src/core/peers/sync-timer.ts";

test("the wait for a running sync does not count, and a read's completion is ignored", () => {
  const timer = new SyncTimer();
  timer.onWriteStarted(0, 1);
  timer.onWriteStarted(10, 2);
  timer.onStoreOutcome(100, 1);
  timer.onWriteStarted(200, 3);
  timer.onStoreOutcome(600, 2);
  timer.onStoreOutcome(800, 4);
  timer.onStoreOutcome(1_100, 3);
  expect(timer.syncMs).toBe(500);
});

test("a stall is forgotten after two writes", () => {
  const timer = new SyncTimer();
  const estimates = [3_000, 5, 5].map((ms, i) => {
    timer.onWriteStarted(10_000 * i, i);
    timer.onStoreOutcome(10_000 * i + ms, i);
    return timer.syncMs;
  });
  expect(estimates).toEqual([3_000, 3_000, 5]);
});
