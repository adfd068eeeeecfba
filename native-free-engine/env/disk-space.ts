/**
 * Monitors free disk space and keeps a reserve, so that memtables can always be flushed. Puts are
 * rejected below the reserve and resume automatically. Deletes eventually free space, so they may
 * use half of the reserve. Reads are never rejected.
 */

import { EngineError, isEngineError } from "../errors.ts";
import type { Clock } from "./clock.ts";
import type { Disk } from "./disk.ts";
import type { EventLoopBudget } from "./event-loop-budget.ts";

/** Interval between free-space checks while writes arrive. */
const refreshIntervalMs = 100;
/** Hysteresis: puts resume once free space reaches this multiple of the reserve. */
const resumeRatio = 1.5;
/** Fraction of the reserve that compactions always leave for flushes, WALs and the manifest. */
const minimumReserveFraction = 1 / 8;

export class DiskSpaceMonitor {
  readonly #disk: Disk;
  readonly #directory: string;
  readonly #reserveBytes: number;
  readonly #clock: Clock;
  readonly #budget: EventLoopBudget;
  #fullError: EngineError | undefined;
  #rejectsDeletes = false;
  #refreshing: Promise<void> | undefined;
  #refreshedAt = Number.NEGATIVE_INFINITY;

  constructor(deps: {
    readonly disk: Disk;
    readonly directory: string;
    readonly reserveBytes: number;
    readonly clock: Clock;
    readonly budget: EventLoopBudget;
  }) {
    this.#disk = deps.disk;
    this.#directory = deps.directory;
    this.#reserveBytes = deps.reserveBytes;
    this.#clock = deps.clock;
    this.#budget = deps.budget;
  }

  /** Throws DISK_FULL if space is too low. A "reserved" write may use half of the reserve. */
  checkWriteAllowed(kind: "normal" | "reserved"): void {
    const error = this.#fullError;
    if (error === undefined) return;
    this.#refreshIfStale();
    if (kind === "normal" || this.#rejectsDeletes) throw error;
  }

  /** True while puts are rejected. Also refreshes a stale reading in the background. */
  get isFull(): boolean {
    this.#refreshIfStale();
    return this.#fullError !== undefined;
  }

  /**
   * Rechecks periodically during writes: compactions and other programs also use space, and one
   * ENOSPC fails the WAL permanently. Uses the turn's start time to avoid reading the clock.
   */
  onWritten(): void {
    if (this.#budget.startedAt - this.#refreshedAt > refreshIntervalMs) this.refreshInBackground();
  }

  refreshInBackground(): void {
    void this.refresh();
  }

  /** Measures free space. Never rejects: if the measurement fails, writes are allowed. */
  refresh(): Promise<void> {
    this.#refreshing ??= this.#measure();
    return this.#refreshing;
  }

  async #measure(): Promise<void> {
    this.#refreshedAt = this.#clock.elapsed();
    try {
      const free = await this.#disk.freeBytes(this.#directory);
      const requiredBytes = this.#reserveBytes * (this.#fullError === undefined ? 1 : resumeRatio);
      this.#fullError = free >= requiredBytes ? undefined : this.#createFullError(free);
      this.#rejectsDeletes = free < this.#reserveBytes / 2;
    } catch {
      this.#fullError = undefined;
    } finally {
      this.#refreshing = undefined;
    }
  }

  /**
   * Returns the bytes that a compaction may write. It must leave the whole reserve while puts are
   * accepted, or half if only deletes are accepted or the compaction is manual. Once deletes are
   * rejected too, only compaction can free space, so it leaves just `minimumReserveFraction`.
   */
  async compactionBytesAvailable({ isManual }: { readonly isManual: boolean }): Promise<number> {
    await this.refresh();
    const keepsFullReserve = this.#fullError === undefined && !isManual;
    const fraction = this.#rejectsDeletes ? minimumReserveFraction : keepsFullReserve ? 1 : 1 / 2;
    return this.#disk.freeBytes(this.#directory).then(
      (free) => free - fraction * this.#reserveBytes,
      () => Number.POSITIVE_INFINITY,
    );
  }

  #refreshIfStale(): void {
    if (this.#clock.elapsed() - this.#refreshedAt > refreshIntervalMs) this.refreshInBackground();
  }

  #createFullError(free: number): EngineError {
    const reserve = this.#reserveBytes;
    return new EngineError(
      "DISK_FULL",
      `only ${formatMebibytes(free)} free on the disk of ${this.#directory}, ` +
        "below the reserve; free up space: " +
        `deletes need ${formatMebibytes(reserve / 2)} ` +
        `and puts need ${formatMebibytes(resumeRatio * reserve)}`,
    );
  }
}

export function isDiskFullError(error: unknown): boolean {
  if (isEngineError(error, "DISK_FULL")) return true;
  const cause = isEngineError(error, "IO") ? error.cause : error;
  const systemCode = (cause as { code?: unknown } | undefined)?.code;
  return systemCode === "ENOSPC" || systemCode === "EDQUOT";
}

export function formatMebibytes(bytes: number): string {
  return `${(bytes / (1 << 20)).toFixed(1)} MiB`;
}
