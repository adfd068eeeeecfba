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

export interface DiskEvents {
  /** Called at each check that finds free space. */
  onSpaceAvailable(): void;
  /** Called at each check once the engine can no longer write. */
  onFatal(error: unknown): void;
}

export class DiskMonitor {
  readonly #events: DiskEvents;
  readonly #engine: Pick<Engine, "stats" | "compact">;
  readonly #directory: string;
  readonly #log: Log;
  readonly #timer: NodeJS.Timeout;
  #wasFull = false;
  #userBytesAtLastCompaction = 0;
  #nextCompactionAt = 0;
  /** Suppresses repeated warnings while compactions keep failing. */
  #isFailureLogged = false;

  constructor(
    engine: Pick<Engine, "stats" | "compact">,
    directory: string,
    log: Log,
    events: DiskEvents,
  ) {
    this.#events = events;
    this.#engine = engine;
    this.#directory = directory;
    this.#log = log;
    this.#timer = setInterval(() => this.#check(), checkIntervalMs);
    this.#timer.unref();
  }

  stop(): void {
    clearInterval(this.#timer);
  }

  #check(): void {
    const { diskFull, userBytes, backgroundError: error } = this.#engine.stats();
    if (error !== undefined && isFatal(error) && !isTableDamage(error)) {
      this.#events.onFatal(error);
      return;
    }
    if (!diskFull) this.#events.onSpaceAvailable();
    if (diskFull !== this.#wasFull) {
      this.#log.warn(diskFull ? "disk.full" : "disk.has-room", { directory: this.#directory });
    }
    this.#wasFull = diskFull;
    const isDue =
      userBytes > this.#userBytesAtLastCompaction && performance.now() >= this.#nextCompactionAt;
    if (diskFull && isDue) void this.#compact(userBytes);
  }

  async #compact(userBytes: number): Promise<void> {
    this.#nextCompactionAt = Number.POSITIVE_INFINITY;
    this.#userBytesAtLastCompaction = userBytes;
    const why = await this.#engine.compact().then(() => undefined, String);
    if (why !== undefined && !this.#isFailureLogged) {
      this.#log.warn("disk.not-merged", { directory: this.#directory, why });
    }
    this.#isFailureLogged = why !== undefined;
    this.#nextCompactionAt = performance.now() + compactionIntervalMsMin;
  }
}
