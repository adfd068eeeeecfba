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
  // Without new writes there is no second compaction.
  expect(compact).toHaveBeenCalledTimes(1);
  stats.userBytes += 1;
  await advance(100_000);
  expect(compact).toHaveBeenCalledTimes(2);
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
