import { expect, test } from "vitest";
import { asRemovals } from "../../../native-free-engine/base/change-log.ts";
import { Watcher } from "../../../native-free-engine/base/watcher.ts";

test("watchers share one limit on running reads, and each waiting consumer gets one more", async () => {
  const budget = { keyBytes: 1 << 20, aheadBytes: 1 << 30, reads: 8 };
  const keys = Array.from({ length: 100 }, (_, i) => `k${i}`);
  const readCounts = [0, 0, 0];
  const watchers = readCounts.map((_, i) => {
    const feed = {
      clock: { now: () => 0, elapsed: () => 0 },
      start: (sink) => sink.report(asRemovals(keys)),
      read: () => new Promise(() => readCounts[i]++),
      resume() {},
      close() {},
    };
    const selection = { prefix: "" };
    return new Watcher({
      feed,
      selection,
      budget,
      decode: (event) => event,
      onStart: () => () => {},
    });
  });
  for (const watcher of watchers) void watcher.next();
  await expect.poll(() => readCounts).toEqual([8, 1, 1]);
  for (const watcher of watchers) await watcher.return();
  expect(budget).toMatchObject({ reads: 8, aheadBytes: 1 << 30 });
});
