/**
 * Seeded workloads for crash and I/O error tests. The engine's size limits are tiny, so a script
 * needs only a few hundred disk operations. It covers WAL rotation, flush, compaction, blob
 * files, manifest rollover, checkpoint, close and reopen.
 */

import type { Durability } from "../../native-free-engine/api.ts";
import { nodeTuning } from "../../src/server/storage/data-directory.ts";
import { MemoryDisk } from "../support/memory-disk/disk.ts";
import { ModelClock } from "../support/model-clock.ts";
import { pick, randomFrom } from "../support/random.ts";
import { ScriptDriver, type Setup } from "./script-driver.ts";

export interface Script {
  readonly name: string;
  readonly seed: number;
  readonly setup: Setup;
  /**
   * If true, asynchronous disk calls run on the next event-loop turn. Otherwise they run in a
   * microtask.
   */
  readonly slowCalls: boolean;
  run(driver: ScriptDriver): Promise<void>;
}

/** Tiny LSM level limits, so that one short script compacts entries through several levels. */
const tinyLimits = {
  l0Trigger: 2,
  l0SlowAt: 6,
  l0StopAt: 12,
  baseBytes: 3000,
  growth: 2,
  tableBytes: 1500,
};

function generateSetup(seed: number): Setup {
  const random = randomFrom(seed);
  const durability = (["os", "sync", "os", "interval"] as const)[seed % 4] as Durability;
  return {
    options: {
      memtableBytes: 1024 << pick(random, 3),
      cacheBytes: pick(random, 2) === 0 ? 0 : 1 << 20,
      durability,
      groupCommit: seed % 3 === 1 ? "turn" : "tick",
      compression: (["none", "none", "values", "deflate"] as const)[pick(random, 4)] ?? "none",
      blobValueBytesMin: (seed % 5) % 2 === 0 ? 48 : 1024,
    },
    tuning: {
      ...(seed % 7 < 3 && nodeTuning),
      blockBytes: 256 << pick(random, 3),
      limits: tinyLimits,
      sealedMax: 1 + pick(random, 3),
      idleMs: pick(random, 2) === 0 ? 100 : 1e12,
      reserveBytes: 0,
      manifestRollBytes: pick(random, 3) === 0 ? 1 << 20 : 0,
      listedBlobFilesMax: seed % 3,
    },
  };
}

/** Generates a deterministic script of about `steps` steps. */
export function generateScript(seed: number, steps: number): Script {
  const setup = generateSetup(seed);
  const run = async (driver: ScriptDriver): Promise<void> => {
    const random = randomFrom(seed + 1);
    const phases = ["write", "flush", "write", "reopen", "write", "compact", "write", "checkpoint"];
    const perPhase = Math.max(1, Math.floor(steps / 6));
    await driver.open();
    for (const phase of [...phases, "write", "close", "open", "write"]) {
      if (phase !== "open" && !driver.hasEngine) break;
      if (phase === "write") await issueRandomWrites(driver, random, perPhase);
      else await runPhase(driver, phase, random);
    }
    await driver.checkSnapshots();
    await driver.close();
  };
  const { options } = setup;
  const name = `script ${seed} (${options.durability}, memtable ${options.memtableBytes})`;
  return { name, seed, setup, slowCalls: seed % 3 === 0, run };
}

/**
 * Generates a script in which the space reclaimer frees expired tables, expired values that shadow
 * older ones, and deleted values. It has no size-triggered compactions.
 */
export function generateReclaimScript(seed: number): Script {
  const { options, tuning } = generateSetup(seed);
  const limits = { ...tinyLimits, l0Trigger: 6, baseBytes: 1 << 20 };
  const setup = {
    options: { ...options, memtableBytes: 8192, blobValueBytesMin: 1024 },
    tuning: { ...tuning, limits, idleMs: 20 },
  };
  const run = async (driver: ScriptDriver): Promise<void> => {
    // Run an hour before the time of recovery, which must then find every TTL expired.
    const clock = new ModelClock();
    clock.advanceWall(-3_600_000);
    await driver.open(clock);
    if (!driver.hasEngine) return;
    const reclaim = async (): Promise<void> => {
      await driver.awaitWrites();
      await clock.runFor(12);
      await driver.checkReads();
    };
    for (let i = 0; i < 12; i++) driver.put(`key-${i}`, 200);
    await driver.compact();
    for (const prefix of ["session", "key"]) {
      for (let i = 0; i < 4; i++) driver.putExpiring(`${prefix}-${i}`, 400, 500);
      await driver.flush();
      await reclaim();
    }
    for (let i = 4; i < 11; i++) driver.delete(`key-${i}`);
    await reclaim();
    await driver.close();
  };
  return { name: `reclaim script ${seed}`, seed, setup, slowCalls: seed % 3 === 0, run };
}

/**
 * Generates a script that relocates the values of blob files twice: in the space reclaimer after
 * deletes, and in a manual compaction after overwrites. It ends with `blobScriptValues` values.
 */
export function generateBlobScript(seed: number): Script {
  const { options, tuning } = generateSetup(seed);
  const setup = {
    options: { ...options, memtableBytes: 4096, blobValueBytesMin: 64 },
    tuning: { ...tuning, limits: { ...tinyLimits, baseBytes: 1 << 20 }, idleMs: 20 },
  };
  const run = async (driver: ScriptDriver): Promise<void> => {
    const clock = new ModelClock();
    await driver.open(clock);
    if (!driver.hasEngine) return;
    const keys = Array.from({ length: 3 * blobScriptValues }, (_, i) => `key-${i}`);
    for (const [i, key] of keys.entries()) driver.put(key, 400, i % 2 ? { ttlMs: 1e10 } : {});
    await driver.compact();
    for (const [i, key] of keys.entries()) if (i % 3 > 0) driver.delete(key);
    await driver.awaitWrites();
    await clock.runFor(12);
    await driver.checkReads();
    await driver.snapshot();
    driver.put("key-0", 400);
    await driver.flush();
    await driver.checkSnapshots();
    await driver.compact();
    await driver.checkReads();
    await driver.close();
  };
  return { name: `blob script ${seed}`, seed, setup, slowCalls: seed % 3 === 0, run };
}

export const blobScriptValues = 4;

export function withBusyFiles(script: Script): Script {
  return { ...script, name: `busy ${script.name}`, setup: { ...script.setup, hasBusyFiles: true } };
}

/** Creates the in-memory disk for a script. `watch` is called before each disk operation. */
export function diskFor(script: Script, watch?: () => void): MemoryDisk {
  return new MemoryDisk({
    journal: true,
    watch,
    ...(script.slowCalls ? { schedule: onNextTurn } : {}),
  });
}

/** Runs the script. Engine errors are collected in the returned driver. */
export async function runScript(script: Script, disk: MemoryDisk): Promise<ScriptDriver> {
  const driver = new ScriptDriver(disk, script.setup, script.seed);
  await script.run(driver);
  return driver;
}

/** Issues random puts, deletes and batches on 24 keys, some of them concurrently. */
export async function issueRandomWrites(
  driver: ScriptDriver,
  random: () => number,
  steps: number,
): Promise<void> {
  for (let step = 0; step < steps; step++) {
    const sync = pick(random, 3) === 0 ? { sync: true } : {};
    switch (pick(random, 8)) {
      case 0:
        driver.delete(randomKey(random), sync);
        break;
      case 1:
        driver.batch(randomBatch(random), sync);
        break;
      case 2:
        driver.put(randomKey(random), randomLength(random), { ...sync, ttlMs: 1e10 });
        break;
      default:
        driver.put(randomKey(random), randomLength(random), sync);
    }
    if (pick(random, 3) > 0) await driver.awaitWrites();
    if (pick(random, 12) === 0) await driver.checkReads();
  }
  await driver.awaitWrites();
}

async function runPhase(driver: ScriptDriver, phase: string, random: () => number): Promise<void> {
  switch (phase) {
    case "flush":
      await driver.flush();
      await driver.snapshot();
      break;
    case "compact":
      await driver.compact();
      await driver.checkSnapshots();
      await driver.snapshot();
      break;
    case "checkpoint":
      driver.put(randomKey(random), randomLength(random));
      await driver.checkpoint("/copy");
      break;
    case "reopen":
      await driver.checkSnapshots();
      await driver.close();
      await driver.open();
      break;
    case "close":
      await driver.checkSnapshots();
      await driver.close();
      break;
    default:
      await driver.open();
  }
}

function randomKey(random: () => number): string {
  const n = pick(random, 24);
  // Include the empty key and keys with a long shared prefix.
  return n === 0 ? "" : n < 12 ? `key-${n}` : `${"shared/prefix/".repeat(4)}${n}`;
}

function randomLength(random: () => number): number {
  const n = pick(random, 40);
  return n === 0 ? 5000 : n < 4 ? 0 : pick(random, 160);
}

function randomBatch(random: () => number): [string, number | undefined][] {
  return Array.from({ length: 2 + pick(random, 4) }, () => [
    randomKey(random),
    pick(random, 4) === 0 ? undefined : pick(random, 300),
  ]);
}

async function onNextTurn<T>(run: () => T): Promise<T> {
  await new Promise((resolve) => setImmediate(resolve));
  return run();
}
