/**
 * Logs when the disk becomes full and when it has space again, even on an idle node.
 * It also reports background work that keeps failing, and an engine failure that no write has met yet.
 */

import { clearInterval, setInterval } from "../../../native-free-engine/base/real-timers.ts";
import { isFileDamage, isTransientError } from "../../../native-free-engine/errors.ts";
import type { Engine } from "../../../native-free-engine/index.ts";
import { isFatal } from "../../store/outcomes.ts";
import type { Log } from "../logging/log.ts";

const checkIntervalMs = 1_000;

export interface DiskMonitorDeps {
  readonly engine: Pick<Engine, "stats">;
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
  #lastRetryEvent: string | undefined;

  constructor(deps: DiskMonitorDeps) {
    this.#deps = deps;
  }

  stop(): void {
    clearInterval(this.#timer);
  }

  #check(): void {
    const { diskFull, retriedError, backgroundError: error } = this.#deps.engine.stats();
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
    const event = retryEventOf(retriedError, diskFull);
    if (event !== undefined && event !== this.#lastRetryEvent)
      this.#deps.log.warn(event, { directory: this.#deps.directory, why: String(retriedError) });
    this.#lastRetryEvent = event;
  }
}

function retryEventOf(error: Error | undefined, isDiskFull: boolean): string | undefined {
  if (isTransientError(error)) return "disk.retrying";
  return isDiskFull && error !== undefined ? "disk.not-merged" : undefined;
}
