/**
 * Finishes a recovery that had no disk space to rewrite the WALs. Until then the engine serves reads
 * from the replayed WALs and rejects writes with DISK_FULL. Once space is free, it starts a new
 * manifest and flushes those WALs. Only then may it create a WAL, because the header of the new WAL
 * names no predecessor.
 */

import type { BackgroundErrors } from "../compaction/background-errors.ts";
import type { JobScheduler } from "../compaction/scheduler.ts";
import type { VersionInstaller } from "../compaction/version-installer.ts";
import type { Clock } from "../env/clock.ts";
import type { DiskSpaceMonitor } from "../env/disk-space.ts";

const retryIntervalMs = 1_000;

interface DeferredRecoveryDeps {
  readonly clock: Clock;
  readonly diskSpace: DiskSpaceMonitor;
  readonly scheduler: JobScheduler;
  readonly versions: VersionInstaller;
  readonly errors: BackgroundErrors;
  readonly onDone: () => void;
}

export class DeferredRecovery {
  readonly #deps: DeferredRecoveryDeps;
  #cancelTimer: (() => void) | undefined;
  #attempt: Promise<void> | undefined;
  #isStopped = false;

  constructor(deps: DeferredRecoveryDeps) {
    this.#deps = deps;
    deps.diskSpace.isRecoveryPending = true;
    this.#schedule();
  }

  /** Cancels the timer and waits for a running attempt. Never rejects. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    this.#cancelTimer?.();
    await this.#attempt;
  }

  #schedule(): void {
    if (this.#isStopped) return;
    this.#cancelTimer = this.#deps.clock.setBackgroundTimer?.(retryIntervalMs, () => {
      this.#attempt = this.#finish().catch((error: unknown) => this.#onError(error));
      return this.#attempt;
    });
  }

  async #finish(): Promise<void> {
    const { diskSpace, scheduler, versions, errors, onDone } = this.#deps;
    await diskSpace.refresh();
    if (!diskSpace.hasReservedSpace || errors.backoffLeftMs("recovery") > 0)
      return this.#schedule();
    await versions.installEdit({ added: [], removed: [] });
    await scheduler.waitForFlushes();
    diskSpace.isRecoveryPending = false;
    await diskSpace.refresh();
    errors.clear("recovery");
    onDone();
  }

  #onError(error: unknown): void {
    if (this.#deps.errors.onError("recovery", error) !== "stop") this.#schedule();
  }
}
