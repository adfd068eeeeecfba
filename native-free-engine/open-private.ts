/**
 * Opens a private view of a database: a read-only snapshot that also accepts writes, which stay in
 * its memtables. It takes no lock and changes no file. A node needs such writes to start, and to
 * finish interrupted transactions. Not part of the public API.
 */
import type { Engine, EngineOptions } from "./api.ts";
import { loadHash } from "./base/hash.ts";
import { availableMemoryBytes } from "./base/memory.ts";
import { inlineWorkers } from "./compaction/workers.ts";
import { discardingDisk } from "./env/discarding-disk.ts";
import { nodeDisk } from "./env/node-disk.ts";
import { systemClock } from "./env/system-clock.ts";
import { openWithEnv } from "./open.ts";
import { newIdentity } from "./open-local.ts";
import type { EngineTuning } from "./options.ts";
import { changeDetector } from "./recovery/change-detector.ts";
import type { TableRepair } from "./repair/table-repair.ts";

/** A view with this many written bytes is outdated. At twice as many, writes fail with DISK_FULL. */
const writtenBytesMaxDefault = 32 << 20;

export class PrivateView {
  readonly #writtenBytesMax: number;
  #isOutdated = (): boolean => false;

  constructor(writtenBytesMax = writtenBytesMaxDefault) {
    this.#writtenBytesMax = writtenBytesMax;
  }

  /** Whether another process has written since the open, or the view's own writes are too large. */
  isOutdated(): boolean {
    return this.#isOutdated();
  }

  readonly open = async (
    directory: string,
    options: EngineOptions,
    repair?: TableRepair,
    tuning: Partial<EngineTuning> = {},
  ): Promise<Engine> => {
    const reserveBytes = this.#writtenBytesMax;
    const disk = discardingDisk(nodeDisk(), 2 * this.#writtenBytesMax + reserveBytes);
    await loadHash();
    // This precedes recovery, so that it detects every write that recovery misses.
    const hasChanged = changeDetector(disk, directory);
    this.#isOutdated = () => disk.logBytes() >= this.#writtenBytesMax || hasChanged();
    const env = { disk, clock: systemClock, workers: inlineWorkers(disk, systemClock) };
    const sealedMax = Number.POSITIVE_INFINITY;
    return openWithEnv(
      env,
      directory,
      { ...options, readOnly: true },
      {
        memoryBytes: availableMemoryBytes(),
        newIdentity,
        repair,
        tuning: { ...tuning, keepsWritesInMemory: true, sealedMax, reserveBytes },
      },
    );
  };
}
