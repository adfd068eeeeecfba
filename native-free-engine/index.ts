/**
 * The door of the embedded engine: `import { openEngine } from "everwrite/engine"`. Nothing of the
 * cluster is pulled in, the thread pool only by who may write, and what is rarely asked for
 * (verify, salvage, destroy) only when it is: kvctl starts for a single get.
 */

import { randomBytes } from "node:crypto";
import { totalmem } from "node:os";
import type { Engine, EngineOptions } from "./api.ts";
import { absolutePath } from "./base/absolute-path.ts";
import { hasThreads, loadThreads, threadWorkers } from "./compaction/thread-workers.ts";
import { inlineWorkers } from "./compaction/workers.ts";
import { nodeDisk } from "./env/node-disk.ts";
import { systemClock } from "./env/system-clock.ts";
import { openOn } from "./open.ts";
import type { Identity } from "./recovery/recovery.ts";
import type { SalvageReport } from "./repair/salvage.ts";
import type { VerifyReport } from "./repair/verify.ts";
import { loadFilterPackage } from "./sstable/bloom-filter.ts";

export type {
  BatchOperation,
  BytesInput,
  Compression,
  Durability,
  Engine,
  EngineOptions,
  EngineStats,
  LevelStats,
  Pair,
  PutOptions,
  Range,
  ReadOptions,
  Scan,
  ScanOptions,
  Snapshot,
  WriteOptions,
} from "./api.ts";
export { batchBytesMax, keyBytesMax, valueBytesMax } from "./base/limits.ts";
export {
  type Applied,
  type EngineCode,
  EngineError,
  engineCodes,
  isEngineError,
  type Place,
} from "./errors.ts";
export type { SalvageReport } from "./repair/salvage.ts";
export type { VerifyProblem, VerifyReport } from "./repair/verify.ts";

/**
 * Opens a database directory, making it unless told not to. Rejects with LOCKED while another
 * process (or this one) has it open for writing, CORRUPTION naming file and offset where bytes are
 * not what was written, and the other codes of `engineCodes`.
 */
export async function openEngine(location: string, options: EngineOptions = {}): Promise<Engine> {
  const directory = absolutePath(location);
  const disk = nodeDisk();
  const inline = options?.workers === false || options?.readOnly === true || !hasThreads(disk);
  const workers = inline ? inlineWorkers(disk, systemClock) : threadWorkers();
  const opened = openOn({ disk, clock: systemClock, workers }, directory, options, {
    memoryBytes: process.constrainedMemory?.() || totalmem(),
    newIdentity,
  });
  // Load what flushes need now: Node caches an import that failed during a descriptor shortage.
  // If loading fails here, the first flush reports it.
  const load = inline ? loadFilterPackage : loadThreads;
  const loaded = options?.readOnly === true ? undefined : load().catch(() => {});
  const [engine] = await Promise.all([opened, loaded]);
  return engine;
}

/** Reads every byte of a database and checks it, without changing anything. */
export async function verifyEngine(location: string): Promise<VerifyReport> {
  const directory = absolutePath(location);
  const { verifyOn } = await import("./repair/verify.ts");
  return verifyOn(nodeDisk(), directory);
}

/**
 * Makes a damaged database openable again with everything that can still be read. What cannot is
 * moved to `lost/` and reported; values are never invented.
 */
export async function salvageEngine(location: string): Promise<SalvageReport> {
  const directory = absolutePath(location);
  const { salvageOn } = await import("./repair/salvage.ts");
  return salvageOn(nodeDisk(), systemClock, directory, newIdentity);
}

/** Removes a database: its own files, and the directory if nothing else is in it. */
export async function destroyEngine(location: string): Promise<void> {
  const directory = absolutePath(location);
  const { destroyOn } = await import("./destroy.ts");
  return destroyOn(nodeDisk(), directory);
}

function newIdentity(): Identity {
  const random = randomBytes(20);
  return {
    databaseId: random.subarray(0, 16).toString("hex"),
    hashSeed: random.readUInt32LE(16),
  };
}
