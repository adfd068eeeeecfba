/**
 * Measures 128 concurrent readers with a 1 MiB cache on a simulated slow disk. Once the database is
 * open, each disk read takes 5 ms. As in Node's thread pool, four asynchronous reads run at once.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { threadWorkers } from "../../../native-free-engine/compaction/thread-workers.ts";
import type { Disk, DiskFile } from "../../../native-free-engine/env/disk.ts";
import { nodeDisk } from "../../../native-free-engine/env/node-disk.ts";
import { systemClock } from "../../../native-free-engine/env/system-clock.ts";
import { openWithEnv } from "../../../native-free-engine/open.ts";
import { hashToRange, keyAt, ValuePool } from "../../lib/keys.ts";
import { LatencyHistogram } from "../../lib/latency.ts";
import type { Metric } from "../../lib/scenario.ts";
import { runOperations } from "../drive.ts";
import { loadAndQuiesce } from "../load.ts";
import { openTarget } from "../targets/choice.ts";
import type { ScenarioInput } from "./input.ts";

const readLatencyMs = 5;
const poolThreads = 4;
const callers = 128;
const seconds = 5;
const cacheBytes = 1 << 20;
const timerIntervalMs = 1;

interface SlowDisk {
  readonly disk: Disk;
  isDelayEnabled: boolean;
  blockingReadCount: number;
  readCount: number;
  /**
   * Simulates an asynchronous disk read: waits for a free pool thread, then for `readLatencyMs`.
   */
  readonly simulateRead: () => Promise<void>;
}

/** Measures read latency and event-loop delay with a small cache and a slow disk. */
export async function cold(request: ScenarioInput): Promise<Metric[]> {
  const { directory, n } = request;
  const target = await openTarget(request.engine, { directory, durable: false });
  await loadAndQuiesce({ target, n, values: new ValuePool(request.valueBytes) });
  await target.close();
  const slow = createSlowDisk();
  const world = { disk: slow.disk, clock: systemClock };
  const opened = await openWithEnv(
    // As in production, compactions read their input on worker threads.
    { ...world, workers: threadWorkers() },
    directory,
    { cacheBytes },
    { memoryBytes: 2 ** 30, newIdentity: () => ({ databaseId: "00".repeat(16), hashSeed: 7 }) },
  );
  slow.isDelayEnabled = true;
  const delays = new LatencyHistogram();
  let last = performance.now();
  const timer = setInterval(() => {
    const now = performance.now();
    delays.record(Math.max(0, now - last - timerIntervalMs));
    last = now;
  }, timerIntervalMs);
  const startedAt = performance.now();
  const loadResult = await runOperations({
    operations: Number.MAX_SAFE_INTEGER,
    secondsMax: seconds,
    callers,
    sampleEvery: 1,
    operate: (i) => opened.get(keyAt(hashToRange(i, n))),
  });
  clearInterval(timer);
  const rate = (1000 * loadResult.operations) / (loadResult.endedAt - startedAt);
  slow.isDelayEnabled = false;
  await opened.close();
  const delay = delays.percentiles();
  return [
    { name: "timer delay p99", value: delay.p99Ms, unit: "ms" },
    { name: "timer delay max", value: delay.maxMs, unit: "ms" },
    { name: "reads of the disk", value: slow.readCount, unit: "" },
    { name: "blocking reads of the disk", value: slow.blockingReadCount, unit: "" },
    { name: "gets ×128", value: rate, unit: "/s" },
    { name: "get p99", value: loadResult.latencies.percentiles().p99Ms, unit: "ms" },
  ];
}

function createSlowDisk(): SlowDisk {
  const disk = nodeDisk();
  const state: SlowDisk = {
    isDelayEnabled: false,
    blockingReadCount: 0,
    readCount: 0,
    simulateRead: createReadSimulator(),
    disk: {
      ...disk,
      openSync: (path, mode) => withReadLatency(disk.openSync(path, mode), () => state),
    },
  };
  return state;
}

function withReadLatency(file: DiskFile, state: () => SlowDisk): DiskFile {
  const pause = new Int32Array(new SharedArrayBuffer(4));
  return {
    readSync: (target, at, length, position) => {
      if (state().isDelayEnabled) {
        state().readCount += 1;
        state().blockingReadCount += 1;
        Atomics.wait(pause, 0, 0, readLatencyMs);
      }
      return file.readSync(target, at, length, position);
    },
    read: async (target, at, length, position) => {
      if (state().isDelayEnabled) {
        state().readCount += 1;
        await state().simulateRead();
      }
      return file.read(target, at, length, position);
    },
    writeSync: (source, at, length, position) => file.writeSync(source, at, length, position),
    write: (source, at, length, position) => file.write(source, at, length, position),
    syncSync: () => file.syncSync(),
    sync: () => file.sync(),
    bytesSync: () => file.bytesSync(),
    closeSync: () => file.closeSync(),
  };
}

function createReadSimulator(): () => Promise<void> {
  const waiting: (() => void)[] = [];
  let free = poolThreads;
  return async () => {
    if (free > 0) free -= 1;
    else await new Promise<void>((resolve) => waiting.push(resolve));
    await sleep(readLatencyMs);
    const next = waiting.shift();
    if (next === undefined) free += 1;
    else next();
  };
}
