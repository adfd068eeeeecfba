/** Tests logging of a full disk and of retried background work. */
import { beforeEach, expect, test, vi } from "vitest";
import type { EngineStats } from "../../../native-free-engine/index.ts";
import { silentLog } from "../../../src/server/logging/log.ts";
import { DiskMonitor } from "../../../src/server/storage/disk-monitor.ts";
import { useFakeTimers } from "../../support/fake-timers.ts";

beforeEach(() => useFakeTimers("setInterval", "clearInterval"));

test("logs a full disk, failed compaction and recovery once each", async () => {
  const stats = { diskFull: false, retriedError: new Error("no room for that") };
  const warn = vi.fn();
  const engine = { stats: () => stats as unknown as EngineStats };
  const monitor = new DiskMonitor({
    engine,
    directory: "n1",
    log: { ...silentLog, warn },
    onSpaceAvailable: vi.fn(),
    onFatal: vi.fn(),
  });
  const advance = (ms: number) => vi.advanceTimersByTimeAsync(ms);
  await advance(100_000);
  expect(warn).not.toHaveBeenCalled();
  stats.diskFull = true;
  await advance(100_000);
  stats.diskFull = false;
  await advance(100_000);
  expect(warn.mock.calls).toEqual([
    ["disk.full", { directory: "n1" }],
    ["disk.not-merged", { directory: "n1", why: "Error: no room for that" }],
    ["disk.has-room", { directory: "n1" }],
  ]);
  monitor.stop();
  stats.diskFull = true;
  await advance(100_000);
  expect(warn).toHaveBeenCalledTimes(3);
});

test("logs each period in which background work cannot open a file", async () => {
  const denied = Object.assign(new Error("denied"), { code: "EACCES", syscall: "open" });
  let retriedError: Error | undefined;
  const warn = vi.fn();
  const monitor = new DiskMonitor({
    engine: { stats: () => ({ diskFull: false, retriedError }) as EngineStats },
    directory: "n1",
    log: { ...silentLog, warn },
    onSpaceAvailable: vi.fn(),
    onFatal: vi.fn(),
  });
  for (retriedError of [denied, undefined, denied]) await vi.advanceTimersByTimeAsync(10_000);
  monitor.stop();
  const call = ["disk.retrying", { directory: "n1", why: "Error: denied" }];
  expect(warn.mock.calls).toEqual([call, call]);
});
