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
import { isTableDamage } from "../../../native-free-engine/errors.ts";
import type { Engine } from "../../../native-free-engine/index.ts";
import { isFatal } from "../../store/outcomes.ts";
import type { Log } from "../logging/log.ts";

const checkIntervalMs = 1_000;
/** Minimum time between full compactions, which are I/O-intensive. */
const compactionIntervalMsMin = 30_000;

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
  #nextCompactionAt = 0;
  /** Suppresses repeated warnings while compactions keep failing. */
  #isFailureLogged = false;

  constructor(deps: DiskMonitorDeps) {
    this.#deps = deps;
  }

  stop(): void {
    clearInterval(this.#timer);
  }

  #check(): void {
    const { diskFull, userBytes, backgroundError: error } = this.#deps.engine.stats();
    if (error !== undefined && isFatal(error) && !isTableDamage(error)) {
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
    const isDue =
      userBytes > this.#userBytesAtLastCompaction && performance.now() >= this.#nextCompactionAt;
    if (diskFull && isDue) void this.#compact(userBytes);
  }

  async #compact(userBytes: number): Promise<void> {
    this.#nextCompactionAt = Number.POSITIVE_INFINITY;
    this.#userBytesAtLastCompaction = userBytes;
    const why = await this.#deps.engine.compact().then(() => undefined, String);
    if (why !== undefined && !this.#isFailureLogged) {
      this.#deps.log.warn("disk.not-merged", { directory: this.#deps.directory, why });
    }
    this.#isFailureLogged = why !== undefined;
    this.#nextCompactionAt = performance.now() + compactionIntervalMsMin;
  }
}
