/**
 * Tests that engine calls do not starve the event loop. Calls served from memory yield after 1 ms,
 * and long work runs in slices. On a slow disk, only the first read may be synchronous.
 */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import type { Engine } from "../../../native-free-engine/api.ts";
import { inlineWorkers } from "../../../native-free-engine/compaction/workers.ts";
import { openEngine } from "../../../native-free-engine/index.ts";
import { openWithEnv } from "../../../native-free-engine/open.ts";
import { MemoryDisk } from "../../support/memory-disk/disk.ts";
import { ModelClock } from "../../support/model-clock.ts";
import { cpuMs, longestBlockMs } from "./loop-probe.ts";

/** The longest time for which a workload may keep a timer from firing. */
const blockMsMax = 70;
/** CPU time of each loop. A loop that never yields exceeds `blockMsMax`. */
const loadMs = 100;
const entries = 60_000;
const deleted = 400_000;
const megabyte = new Uint8Array(1 << 20);

const scratch = mkdtempSync(join(tmpdir(), "everwrite-fairness-"));
const emptyDbPath = join(scratch, "small");
let engine: Engine;
let deletions: Engine;
let versions: Engine;

beforeAll(async () => {
  engine = await openEngine(join(scratch, "entries"));
  for (let from = 0; from < entries; from += 1000) {
    const value = "v".repeat(20);
    await engine.batch(keysFrom(from, 1000).map((key) => ({ type: "put", key, value })));
  }
  await engine.flush();
  for (let i = 0; i < 8; i++) await engine.put(`large-${i}`, megabyte);
  await (await openEngine(emptyDbPath)).close();
  // Use a 64 MiB memtable to avoid flushes, which would drop the deleted entries that the scans
  // must skip.
  deletions = await openEngine(join(scratch, "deletions"), { memtableBytes: 64 << 20 });
  for (let from = 0; from < deleted; from += 1000) {
    const keys = Array.from({ length: 1000 }, (_, k) => keyOf(from + k));
    await deletions.batch(keys.map((key) => ({ type: "del", key })));
  }
  versions = await openEngine(join(scratch, "versions"), { memtableBytes: 64 << 20 });
  for (let i = 0; i < deleted; i += 1000) {
    const put = { type: "put" as const, key: "one", value: "" };
    await versions.batch(Array.from({ length: 1000 }, () => put));
  }
});

afterAll(async () => {
  await engine.close();
  await deletions.close();
  await versions.close();
  rmSync(scratch, { recursive: true, force: true });
});

test("the probe reports a loop that awaits without yielding", async () => {
  const blockMs = await longestBlockMs(async () => {
    for (const until = cpuMs() + 2 * loadMs; cpuMs() < until; ) await undefined;
  });
  expect(blockMs).toBeGreaterThan(blockMsMax);
});

describe("a timer fires on time", () => {
  const loops: Record<string, (i: number) => Promise<unknown>> = {
    "get of a key in a table": (i) => engine.get(keyOf(i % entries)),
    "get of an absent key": (i) => engine.get(`absent-${i}`),
    "get of a value of 1 MiB": (i) => engine.get(`large-${i % 8}`),
    has: (i) => engine.has(keyOf(i % entries)),
    "getMany of 100 keys": (i) => engine.getMany(keysFrom(i * 100, 100)),
    "getMany of 20,000 keys": (i) => engine.getMany(keysFrom(i * 1000, 20_000)),
    "getMany of values of 1 MiB": () =>
      engine.getMany(Array.from({ length: 64 }, (_, k) => `large-${k % 8}`)),
    put: (i) => engine.put(keyOf(i % entries), "again"),
    "put, synced": (i) => engine.put(keyOf(i % entries), "again", { sync: true }),
    "put of values of 1 MiB": (i) => engine.put(`large-${i % 8}`, megabyte),
    delete: (i) => engine.delete(`absent-${i}`),
    "batch of 1,000": (i) =>
      engine.batch(keysFrom(i * 1000, 1000).map((key) => ({ type: "put", key, value: "b" }))),
    "snapshot and scan of one entry": async (i) => {
      const snapshot = engine.snapshot();
      const scan = engine.scan({ snapshot, gte: keyOf(i % entries), limit: 1 });
      await scan.nextMany(1);
      await scan.close();
      await snapshot.close();
    },
    "read-only openEngine": async () => (await openEngine(emptyDbPath, { readOnly: true })).close(),
  };
  for (const [name, call] of Object.entries(loops)) {
    test(`during for (;;) await ${name}`, async () => {
      const blockMs = await longestBlockMs(async () => {
        const until = cpuMs() + loadMs;
        for (let i = 0; cpuMs() < until; i++) await call(i);
      });
      expect(blockMs).toBeLessThanOrEqual(blockMsMax);
    });
  }

  const concurrentCalls: Record<string, (i: number) => Promise<unknown>> = {
    put: (i) => engine.put(keyOf(i % entries), "many"),
    "scan 100 entries": async (i) => {
      const scan = engine.scan({ gte: keyOf(i % entries), limit: 100 });
      await scan.nextMany(100);
      await scan.close();
    },
  };
  test.each(Object.keys(concurrentCalls))("while many callers %s at once", async (name) => {
    const blockMs = await longestBlockMs(async () => {
      const until = cpuMs() + loadMs;
      const caller = async (from: number): Promise<void> => {
        for (let i = from; cpuMs() < until; i++) await concurrentCalls[name]?.(i * 97);
      };
      await Promise.all(Array.from({ length: 128 }, (_, from) => caller(from)));
    });
    expect(blockMs).toBeLessThanOrEqual(blockMsMax);
  });

  const scans: Record<string, () => Promise<number>> = {
    "nextMany(1e6)": async () => (await engine.scan().nextMany(1e6)).length,
    "nextMany(1e6) backward": async () =>
      (await engine.scan({ reverse: true }).nextMany(1e6)).length,
    "nextMany(1e6) over values of 1 MiB": async () => {
      const large = await engine.scan({ gte: "large-", lt: "large-~" }).nextMany(1e6);
      return large.length * entries;
    },
    "for await": async () => {
      let count = 0;
      for await (const _ of engine.scan()) count += 1;
      return count;
    },
  };
  for (const [name, scan] of Object.entries(scans)) {
    test(`during a long scan by ${name}`, async () => {
      const blockMs = await longestBlockMs(async () => {
        expect(await scan()).toBeGreaterThanOrEqual(entries);
      });
      expect(blockMs).toBeLessThanOrEqual(blockMsMax);
    });
  }

  for (const reverse of [false, true]) {
    test(`while a ${reverse ? "reverse" : "forward"} scan skips tombstones`, async () => {
      const blockMs = await longestBlockMs(async () => {
        expect(await deletions.scan({ reverse }).nextMany(10)).toEqual([]);
      });
      expect(blockMs).toBeLessThanOrEqual(blockMsMax);
    });

    test(`while a ${reverse ? "reverse" : "forward"} scan skips versions of one key`, async () => {
      const blockMs = await longestBlockMs(async () => {
        expect(await versions.scan({ reverse }).nextMany(10)).toHaveLength(1);
      });
      expect(blockMs).toBeLessThanOrEqual(blockMsMax);
    });
  }
});

describe("sorting a full memtable", () => {
  const firstReads: Record<string, (engine: Engine) => Promise<unknown>> = {
    "a scan": (db) => db.scan().nextMany(1),
    "a reverse scan": (db) => db.scan({ reverse: true }).nextMany(1),
    "a seek": (db) => {
      const scan = db.scan();
      scan.seek(keyOf(77));
      return scan.nextMany(1);
    },
  };
  for (const [name, first] of Object.entries(firstReads)) {
    test(`for ${name} yields to the event loop repeatedly`, async () => {
      const { db, clock } = await openWithFullMemtable();
      // Each clock read advances time by 2 ms, so the engine soon exceeds its time budget and must
      // yield to the event loop.
      clock.stepMs = 2;
      let turns = 0;
      let isDone = false;
      const turn = (): void => {
        turns += 1;
        if (!isDone) setImmediate(turn);
      };
      setImmediate(turn);
      await first(db);
      isDone = true;
      expect(turns).toBeGreaterThan(entries / 2048);
      await db.close();
    });
  }
});

test("concurrent low-priority scans sort the memtable serially and pause between slices", async () => {
  const { db, clock } = await openWithFullMemtable();
  const measureScansMs = async (): Promise<number> => {
    const before = clock.elapsed();
    const scans = [0, 1, 2, 3].map((i) =>
      db.scan({ gte: keyOf(i * 100), [i < 2 ? "lowPriority" : "patient"]: true }),
    );
    const firstReads = await Promise.all(scans.map((scan) => scan.nextMany(1)));
    expect(firstReads.flat().map(([key]) => Buffer.from(key).toString())).toEqual(
      [0, 1, 2, 3].map((i) => keyOf(i * 100)),
    );
    for (const scan of scans) await scan.close();
    return clock.elapsed() - before;
  };
  // Sorting pauses for 2 ms after each slice of 1,024 keys. Require more than 1 ms per slice to
  // show that the four scans do not sort in parallel. If they did, their pauses would overlap and
  // average 0.5 ms per slice.
  expect(await measureScansMs()).toBeGreaterThan(entries / 1024);
  expect(await measureScansMs()).toBeLessThan(10);
  await db.close();
});

describe("on a disk with 5 ms read latency", () => {
  const reads: Record<string, (slow: Engine) => Promise<unknown>> = {
    get: async (slow) => {
      for (let i = 0; i < 50; i++) await slow.get(keyOf(i * 20));
    },
    has: async (slow) => {
      for (let i = 0; i < 50; i++) await slow.has(keyOf(i * 20));
    },
    getMany: (slow) => slow.getMany(keysFrom(0, 60)),
    "a scan": (slow) => slow.scan().nextMany(500),
    "a reverse scan": (slow) => slow.scan({ reverse: true }).nextMany(500),
    "a burst of concurrent gets": (slow) =>
      Promise.all(keysFrom(0, 50).map((key) => slow.get(key))),
  };
  for (const [name, read] of Object.entries(reads)) {
    test(`${name} blocks the loop once`, async () => {
      const { slow, blockedMs, makeSlow } = await openOnSlowDisk();
      // Start with fast reads so that the engine switches to synchronous reads.
      for (let i = 0; i < 20; i++) await slow.get(keyOf(i));
      makeSlow();
      await read(slow);
      expect(blockedMs()).toBeLessThanOrEqual(5);
      await slow.close();
    });
  }
});

/** Opens an engine with all entries in a memtable that is not yet sorted. */
async function openWithFullMemtable() {
  const disk = new MemoryDisk();
  const clock = new ModelClock();
  const db = await openWithEnv(
    { disk, clock, workers: inlineWorkers(disk, clock) },
    "/db",
    { memtableBytes: 64 << 20 },
    {
      memoryBytes: 1 << 28,
      newIdentity: () => ({ databaseId: "00".repeat(16), hashSeed: 7 }),
    },
  );
  for (let from = 0; from < entries; from += 1000) {
    const puts = keysFrom(from, 1000).map((key) => ({ type: "put" as const, key, value: "" }));
    await db.batch(puts);
  }
  return { db, clock };
}

/**
 * Opens an engine without a block cache, on a disk that the test can slow down. Measures the time
 * spent in blocking reads.
 */
async function openOnSlowDisk() {
  const disk = new MemoryDisk();
  const clock = new ModelClock();
  let blocked = 0;
  const advance = clock.advance.bind(clock);
  clock.advance = (ms) => {
    blocked += ms;
    advance(ms);
  };
  const slow = await openWithEnv(
    { disk, clock, workers: inlineWorkers(disk, clock) },
    "/db",
    { cacheBytes: 0 },
    {
      memoryBytes: 1 << 26,
      newIdentity: () => ({ databaseId: "00".repeat(16), hashSeed: 7 }),
      tuning: { blockBytes: 512 },
    },
  );
  for (const key of keysFrom(0, 1000)) await slow.put(key, "v".repeat(50));
  await slow.compact();
  return { slow, blockedMs: () => blocked, makeSlow: () => disk.slowReads(5, clock) };
}

function keyOf(i: number): string {
  return `key-${String(i).padStart(7, "0")}`;
}

function keysFrom(from: number, count: number): string[] {
  return Array.from({ length: count }, (_, k) => keyOf((from + k) % entries));
}
