/** Tests that after a slow read, the engine reads asynchronously until the disk is fast again. */
import { expect, test } from "vitest";
import type { Clock } from "../../../native-free-engine/env/clock.ts";
import { ReadLatencyMonitor } from "../../../native-free-engine/env/read-latency.ts";

class FakeClock implements Clock {
  #time = 0;
  runEmptyPoolTask?: () => Promise<void>;
  now(): number {
    return this.#time;
  }
  elapsed(): number {
    return this.#time;
  }
  sleep(): Promise<void> {
    return Promise.resolve();
  }
  advance(ms: number): void {
    this.#time += ms;
  }
}

function createMonitor(startsSlow = false) {
  const clock = new FakeClock();
  const monitor = new ReadLatencyMonitor(clock, { startsSlow });
  const readSync = (ms: number) => {
    const startedAt = monitor.beginSyncRead();
    clock.advance(ms);
    monitor.endSyncRead(startedAt);
  };
  const read = (ms: number) => monitor.timeAsyncRead(async () => clock.advance(ms));
  return { clock, monitor, readSync, read };
}

test("reads stay synchronous until one takes over 2 ms", () => {
  const { monitor, readSync } = createMonitor();
  for (let i = 0; i < 10; i++) readSync(1.9);
  expect(monitor.allowsSyncReads()).toBe(true);
  readSync(2.1);
  expect(monitor.allowsSyncReads()).toBe(false);
});

test("three consecutive fast reads re-enable synchronous reads", async () => {
  const { monitor, readSync, read } = createMonitor();
  readSync(5);
  for (const ms of [0.1, 0.1, 3, 0.1, 0.1]) {
    await read(ms);
    expect(monitor.allowsSyncReads()).toBe(false);
  }
  await read(0.1);
  expect(monitor.allowsSyncReads()).toBe(true);
});

test("a cold open starts asynchronous and turns synchronous if the first read is fast", async () => {
  const { monitor, read } = createMonitor(true);
  expect(monitor.allowsSyncReads()).toBe(false);
  await read(8);
  expect(monitor.allowsSyncReads()).toBe(false);
  for (let i = 0; i < 3; i++) await read(0.1);
  expect(monitor.allowsSyncReads()).toBe(true);
  const warm = createMonitor(true);
  await warm.read(0.1);
  expect(warm.monitor.allowsSyncReads()).toBe(true);
});

test("isolated slow reads, as caused by preemption, leave reads synchronous", () => {
  const { monitor, readSync } = createMonitor();
  for (let i = 1; i <= 1000; i++) readSync(i % 100 === 0 ? 12 : 0.005);
  expect(monitor.allowsSyncReads()).toBe(true);
});

test("a disk that becomes slow after many fast reads blocks the event loop three times", () => {
  const { monitor, readSync } = createMonitor();
  for (let i = 0; i < 1000; i++) readSync(0.005);
  let slowReads = 0;
  for (; monitor.allowsSyncReads(); slowReads++) readSync(5);
  expect(slowReads).toBe(3);
});

test.each([
  { diskMs: 0.1, allowsSyncReads: true },
  { diskMs: 5, allowsSyncReads: false },
])("waiting for a busy CPU does not count as disk latency: %o", async (expected) => {
  const { clock, monitor, readSync } = createMonitor();
  readSync(5);
  clock.runEmptyPoolTask = async () => clock.advance(8);
  for (let i = 0; i < 3; i++) {
    await monitor.timeAsyncRead(async () => {
      await new Promise(setImmediate);
      clock.advance(expected.diskMs);
    });
  }
  expect(monitor.allowsSyncReads()).toBe(expected.allowsSyncReads);
});

test("time queued behind other reads does not count as disk latency", async () => {
  const { monitor, readSync, read } = createMonitor();
  const releases: (() => void)[] = [];
  const reads = Array.from({ length: 4 }, () =>
    monitor.timeAsyncRead(() => new Promise<void>((resolve) => releases.push(resolve))),
  );
  readSync(5);
  // Four reads occupy the thread pool, so a fifth is allowed 1 ms of queueing.
  for (let i = 0; i < 3; i++) await read(1.5);
  expect(monitor.allowsSyncReads()).toBe(true);
  for (const release of releases) release();
  await Promise.all(reads);
});

test("concurrent reads do not make a slow disk appear fast", async () => {
  const { clock, monitor, readSync } = createMonitor();
  readSync(5);
  const releases: (() => void)[] = [];
  const reads = Array.from({ length: 40 }, () =>
    monitor.timeAsyncRead(() => new Promise<void>((resolve) => releases.push(resolve))),
  );
  for (let wave = 0; wave < 10; wave++) {
    clock.advance(5);
    for (const release of releases.slice(4 * wave, 4 * wave + 4)) release();
    await Promise.all(reads.slice(4 * wave, 4 * wave + 4));
    expect(monitor.allowsSyncReads()).toBe(false);
  }
});

test("a failed read propagates its error and is not sampled", async () => {
  const { monitor, readSync } = createMonitor();
  readSync(5);
  for (let i = 0; i < 5; i++) {
    await expect(monitor.timeAsyncRead(() => Promise.reject(new Error("EIO")))).rejects.toThrow(
      "EIO",
    );
  }
  expect(monitor.allowsSyncReads()).toBe(false);
});
