/** Level 0 is emptied when nobody writes, and left alone while somebody does. */
import { expect, test } from "vitest";
import { inlineWorkers, type Workers } from "../../../native-free-engine/compaction/workers.ts";
import { openWithEnv } from "../../../native-free-engine/open.ts";
import type { EngineTuning } from "../../../native-free-engine/options.ts";
import { MemoryDisk } from "../../support/memory-disk/disk.ts";
import { ModelClock } from "../../support/model-clock.ts";

const idleMs = 100;
const value = new Uint8Array(1000);

function open(
  disk: MemoryDisk,
  clock: ModelClock,
  tuning: Partial<EngineTuning> = {},
  change: Partial<Workers> = {},
) {
  const workers = { ...inlineWorkers(disk, clock), ...change };
  const context = {
    memoryBytes: 1 << 26,
    newIdentity: () => ({ databaseId: "00".repeat(16), hashSeed: 7 }),
    tuning: { idleMs, reserveBytes: 0, ...tuning },
  };
  return openWithEnv({ disk, clock, workers }, "/db", { memtableBytes: 64 << 10 }, context);
}

test("tables of level 0 are merged in a quiet time, not between two full memtables", async () => {
  const clock = new ModelClock();
  const engine = await open(new MemoryDisk(), clock);
  const merges = () => engine.stats().compactions + engine.stats().trivialMoves;
  // A memtable is full after some 60 puts, which takes three times as long as counts for quiet.
  for (let i = 0; i < 200; i++) {
    await engine.put(`key-${i % 50}`, value);
    await clock.sleep(idleMs / 20);
  }
  expect(engine.stats().flushes).toBeGreaterThan(2);
  expect(merges()).toBe(0);
  await clock.sleep(20 * idleMs);
  while (engine.stats().backgroundJobs > 0) await clock.sleep(idleMs);
  expect(merges()).toBeGreaterThan(0);
  expect(engine.stats().levels[0]?.tables).toBe(0);
  await engine.close();
});

for (const [place, isParallel, most] of [
  ["on the caller's thread", false, 1],
  ["in threads", true, 2],
] as const) {
  test(`${place}, a merge runs ${most} of its parts at a time`, async () => {
    const disk = new MemoryDisk();
    const clock = new ModelClock();
    const inner = inlineWorkers(disk, clock);
    let running = 0;
    let runningMost = 0;
    const run: Workers["run"] = async (job) => {
      if (job.kind === "flush") return inner.run(job);
      runningMost = Math.max(runningMost, ++running);
      return inner.run(job).finally(() => running--);
    };
    const limits = { l0Trigger: 8, l0SlowAt: 16, l0StopAt: 32, baseBytes: 1 << 20, growth: 10 };
    const tuning = { limits: { ...limits, tableBytes: 16 << 10 } };
    const engine = await open(disk, clock, tuning, { isParallel, run });
    for (let i = 0; i < 200; i++) await engine.put(`key-${i}`, value);
    while (engine.stats().compactions === 0) await clock.sleep(idleMs);
    expect(runningMost).toBe(most);
    await engine.close();
  });
}
