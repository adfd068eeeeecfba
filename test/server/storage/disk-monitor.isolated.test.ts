/** Tests logging and forced compaction on a full disk. */
import { beforeEach, expect, test, vi } from "vitest";
import type { EngineStats } from "../../../native-free-engine/index.ts";
import { silentLog } from "../../../src/server/logging/log.ts";
import { DiskMonitor } from "../../../src/server/storage/disk-monitor.ts";
import { useFakeTimers } from "../../support/fake-timers.ts";

beforeEach(() => useFakeTimers("setInterval", "clearInterval", "performance"));

test("logs a full disk, failed compaction and recovery once each", async () => {
  const stats = { diskFull: false, userBytes: 10 };
  const compact = vi.fn(async () => {
    throw new Error("no room for that");
  });
  const warn = vi.fn();
  const engine = { compact, stats: () => stats as unknown as EngineStats };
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
  expect(compact).not.toHaveBeenCalled();
  stats.diskFull = true;
  await advance(100_000);
  // A failed compaction is repeated after 30 s, 60 s and 120 s, and sooner after a write.
  expect(compact).toHaveBeenCalledTimes(3);
  stats.userBytes += 1;
  await advance(100_000);
  expect(compact).toHaveBeenCalledTimes(4);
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

test("compacts a full disk without a write, until the garbage stops shrinking", async () => {
  const stats = { diskFull: true, userBytes: 0, blobGarbageBytes: 70 };
  const compact = vi.fn(async () => {
    stats.blobGarbageBytes = Math.max(10, stats.blobGarbageBytes - 30);
  });
  const monitor = new DiskMonitor({
    engine: { compact, stats: () => stats as unknown as EngineStats },
    directory: "n1",
    log: silentLog,
    onSpaceAvailable: vi.fn(),
    onFatal: vi.fn(),
  });
  await vi.advanceTimersByTimeAsync(1_000_000);
  expect(stats.blobGarbageBytes).toBe(10);
  expect(compact).toHaveBeenCalledTimes(3);
  monitor.stop();
});
