/**
 * Logs when the disk becomes full and when it has space again, even on an idle node. While the disk
 * is full, the monitor also forces compactions. Otherwise deleted data would occupy space until new
 * writes triggered a compaction. It also reports an engine failure that no write has met yet.
 */

import {
  clearInterval,
  performance,
  setInterval,
} from "../../../native-free-engine/base/real-timers.ts";
import { isFileDamage } from "../../../native-free-engine/errors.ts";
import type { Engine } from "../../../native-free-engine/index.ts";
import { isFatal } from "../../store/outcomes.ts";
import type { Log } from "../logging/log.ts";

const checkIntervalMs = 1_000;
/** Minimum time between full compactions, which are I/O-intensive. */
const compactionIntervalMsMin = 30_000;
/** The interval doubles after each failed compaction, up to this limit. */
const retryIntervalMsMax = 600_000;

export interface DiskMonitorDeps {
  readonly engine: Pick<Engine, "stats" | "compact">;
  readonly directory: string;
  readonly log: Log;
  /** Called at each check that finds free space. */
  onSpaceAvailable(): void;
  /** Called at each check once the engine can no longer write. */
  onFatal(error: unknown): void;
}

export class DiskMonitor {
  readonly #deps: DiskMonitorDeps;
  readonly #timer = setInterval(() => this.#check(), checkIntervalMs).unref();
  #wasFull = false;
  #userBytesAtLastCompaction = 0;
  #garbageBytesAtLastCompaction = 0;
  #nextCompactionAt = 0;
  /** When to repeat a failed compaction even if nothing has changed. */
  #retryAt = Number.POSITIVE_INFINITY;
  #failuresInARow = 0;

  constructor(deps: DiskMonitorDeps) {
    this.#deps = deps;
  }

  stop(): void {
    clearInterval(this.#timer);
  }

  #check(): void {
    const {
      diskFull,
      userBytes,
      blobGarbageBytes,
      backgroundError: error,
    } = this.#deps.engine.stats();
    if (error !== undefined && isFatal(error) && !isFileDamage(error)) {
      this.#deps.onFatal(error);
      return;
    }
    if (!diskFull) this.#deps.onSpaceAvailable();
    if (diskFull !== this.#wasFull) {
      this.#deps.log.warn(diskFull ? "disk.full" : "disk.has-room", {
        directory: this.#deps.directory,
      });
    }
    this.#wasFull = diskFull;
    const now = performance.now();
    if (!diskFull || now < this.#nextCompactionAt) return;
    // Garbage that the last compaction left unchanged would also survive the next.
    const hasNewGarbage =
      blobGarbageBytes > 0 && blobGarbageBytes !== this.#garbageBytesAtLastCompaction;
    if (userBytes <= this.#userBytesAtLastCompaction && !hasNewGarbage && now < this.#retryAt)
      return;
    this.#userBytesAtLastCompaction = userBytes;
    this.#garbageBytesAtLastCompaction = blobGarbageBytes;
    void this.#compact();
  }

  async #compact(): Promise<void> {
    this.#nextCompactionAt = Number.POSITIVE_INFINITY;
    const why = await this.#deps.engine.compact().then(() => undefined, String);
    if (why !== undefined && this.#failuresInARow === 0) {
      this.#deps.log.warn("disk.not-merged", { directory: this.#deps.directory, why });
    }
    const now = performance.now();
    const retryMs = Math.min(
      compactionIntervalMsMin * 2 ** this.#failuresInARow,
      retryIntervalMsMax,
    );
    this.#failuresInARow = why === undefined ? 0 : this.#failuresInARow + 1;
    this.#retryAt = why === undefined ? Number.POSITIVE_INFINITY : now + retryMs;
    this.#nextCompactionAt = now + compactionIntervalMsMin;
  }
}
