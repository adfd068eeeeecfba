/** Opens an engine on the local file system, with the system clock and worker threads. */

import { randomBytes } from "node:crypto";
import type { Engine, EngineOptions } from "./api.ts";
import { absolutePath } from "./base/absolute-path.ts";
import { availableMemoryBytes, bufferScale } from "./base/memory.ts";
import { spareDescriptors } from "./base/open-file-limit.ts";
import type { KeyEncoding } from "./base/value-encoding.ts";
import { warnWithoutThreads, withInlineFallback } from "./compaction/thread-fallback.ts";
import { hasWorkerScript, threadWorkers } from "./compaction/thread-workers.ts";
import { inlineWorkers } from "./compaction/workers.ts";
import { nodeDisk } from "./env/node-disk.ts";
import { systemClock } from "./env/system-clock.ts";
import { volatileDisk } from "./env/volatile-disk.ts";
import { openWithEnv } from "./open.ts";
import type { EngineTuning } from "./options.ts";
import type { DatabaseIdentity } from "./recovery/recovery.ts";
import type { TableRepair } from "./repair/table-repair.ts";

export async function openLocalEngine(
  location: string,
  options: EngineOptions<unknown, KeyEncoding>,
  repair?: TableRepair,
  tuning: Partial<EngineTuning> = {},
): Promise<Engine> {
  const directory = absolutePath(location);
  const disk = nodeDisk();
  const wantsThreads = options?.workers !== false && options?.readOnly !== true;
  const usesThreads = wantsThreads && hasWorkerScript(disk);
  const inline = inlineWorkers(disk, systemClock);
  const workers = usesThreads ? withInlineFallback(threadWorkers(), inline, systemClock) : inline;
  const engine = await openWithEnv({ disk, clock: systemClock, workers }, directory, options, {
    memoryBytes: availableMemoryBytes(),
    bufferScale: bufferScale(availableMemoryBytes()),
    spareDescriptors,
    newIdentity,
    repair,
    tuning,
  });
  if (wantsThreads && !usesThreads) warnWithoutThreads("its worker script is missing");
  return engine;
}

/** Opens a new database that keeps its files in memory. */
export async function openVolatileEngine(
  directory: string,
  options: EngineOptions<unknown, KeyEncoding>,
  repair?: TableRepair,
  tuning: Partial<EngineTuning> = {},
): Promise<Engine> {
  const disk = volatileDisk();
  const env = { disk, clock: systemClock, workers: inlineWorkers(disk, systemClock) };
  return openWithEnv(env, directory, options, {
    memoryBytes: availableMemoryBytes(),
    newIdentity,
    repair,
    tuning,
  });
}

export function newIdentity(): DatabaseIdentity {
  const random = randomBytes(20);
  return { databaseId: random.subarray(0, 16).toString("hex"), hashSeed: random.readUInt32LE(16) };
}
