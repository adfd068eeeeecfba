/**
 * Logs when the disk becomes full and when it has space again, even on an idle node. Forces
 * compaction on a full disk, because deleted data would otherwise keep its space until further
 * writes trigger one.
 */
import type { Engine } from "../../../native-free-engine/index.ts";
import type { Log } from "../logging/log.ts";

const lookMs = 1_000;
/** Minimum time between full compactions, which are I/O-intensive. */
const pauseMs = 30_000;

export class DiskWatch {
  readonly #engine: Pick<Engine, "stats" | "compact">;
  readonly #directory: string;
  readonly #log: Log;
  readonly #timer: NodeJS.Timeout;
  #wasFull = false;
  #mergedBytes = 0;
  #mergesFrom = 0;
  /** Suppresses repeated warnings while compactions keep failing. */
  #isTold = false;

  constructor(engine: Pick<Engine, "stats" | "compact">, directory: string, log: Log) {
    this.#engine = engine;
    this.#directory = directory;
    this.#log = log;
    this.#timer = setInterval(() => this.#look(), lookMs);
    this.#timer.unref();
  }

  stop(): void {
    clearInterval(this.#timer);
  }

  #look(): void {
    const { diskFull, userBytes } = this.#engine.stats();
    if (diskFull !== this.#wasFull) {
      this.#log.warn(diskFull ? "disk.full" : "disk.has-room", { directory: this.#directory });
    }
    this.#wasFull = diskFull;
    const isDue = userBytes > this.#mergedBytes && performance.now() >= this.#mergesFrom;
    if (diskFull && isDue) void this.#merge(userBytes);
  }

  async #merge(userBytes: number): Promise<void> {
    this.#mergesFrom = Number.POSITIVE_INFINITY;
    this.#mergedBytes = userBytes;
    const why = await this.#engine.compact().then(() => undefined, String);
    if (why !== undefined && !this.#isTold) {
      this.#log.warn("disk.not-merged", { directory: this.#directory, why });
    }
    this.#isTold = why !== undefined;
    this.#mergesFrom = performance.now() + pauseMs;
  }
}
