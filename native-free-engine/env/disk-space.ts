/**
 * Monitors free disk space and keeps a reserve, so that memtables can always be flushed. Puts are
 * rejected when free space falls below the reserve, and resume automatically. Deletes may use half
 * of the reserve, because they eventually free space. Reads are never rejected.
 */

import { EngineError, errorMessage, hasCode, isEngineError } from "../errors.ts";
import type { Clock } from "./clock.ts";
import type { Disk } from "./disk.ts";
import type { EventLoopBudget } from "./event-loop-budget.ts";

/** Interval between free-space checks while writes arrive. */
const refreshIntervalMs = 100;
/** Interval between checks while puts are rejected. A rejected write cannot wait for a check. */
const recheckIntervalMs = 1_000;
/** How long writes stay rejected after ENOSPC. Free space does not reflect an exceeded quota. */
const outOfSpacePauseMs = 1_000;
/** Fraction of the reserved disk space that compactions never use, so that flushes can run. */
const minimumReserveFraction = 1 / 8;

/** Spare space below this fraction of the reserve is low. By default, the largest record fits in it. */
const lowSpareFraction = 1 / 4;

export interface DiskSpace {
  readonly freeBytes: number;
  /** The free bytes above the level at which puts resume. Negative below that level. */
  readonly spareBytes: number;
  /** True if little or no spare space is left. */
  readonly isLow: boolean;
}

interface DiskSpaceDeps {
  readonly disk: Disk;
  readonly directory: string;
  readonly reserveBytes: number;
  readonly resumeRatio: number;
  readonly clock: Clock;
  readonly budget: EventLoopBudget;
  /** Total size of the writes so far. */
  readonly writtenBytes: () => number;
  /** Size of the memtables that are being flushed. */
  readonly flushingBytes: () => number;
}

export class DiskSpaceMonitor {
  /** While true, all writes are rejected. See recovery/deferred-recovery.ts. */
  isRecoveryPending = false;
  readonly #deps: DiskSpaceDeps;
  #diskFullError: EngineError | undefined;
  #rejectsDeletes = false;
  #loanCount = 0;
  /** The last measurement. During a loan, `freeBytes` includes the space that the borrower holds. */
  #last = { freeBytes: 0, writtenBytes: 0 };
  #isMeasured = false;
  #pendingRefresh: Promise<void> | undefined;
  #refreshedAt = Number.NEGATIVE_INFINITY;
  #cancelRecheck: (() => void) | undefined;
  #isStopped = false;

  constructor(deps: DiskSpaceDeps) {
    this.#deps = deps;
  }

  /**
   * Throws DISK_FULL if free space is below the reserve (half the reserve if `kind` is "reserved").
   */
  checkWriteAllowed(kind: "normal" | "reserved"): void {
    const error = this.#diskFullError;
    if (error === undefined) return;
    this.#refreshIfStale();
    if (kind === "normal" || this.#rejectsDeletes || this.isRecoveryPending) throw error;
  }

  /** True if the last check found at least half of the reserve free. */
  get hasReservedSpace(): boolean {
    return !this.#rejectsDeletes;
  }

  /** Called if the disk filled up between two checks. Rejects all writes until the next check. */
  onOutOfSpace(error: EngineError): void {
    this.#diskFullError = error;
    this.#rejectsDeletes = true;
    this.#refreshedAt = this.#deps.clock.elapsed() + outOfSpacePauseMs;
    this.#scheduleRecheck(outOfSpacePauseMs);
  }

  /** Ends the periodic checks. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    this.#cancelRecheck?.();
    await this.#pendingRefresh;
  }

  /** True if the last check rejected puts. */
  get rejectsPuts(): boolean {
    return this.#diskFullError !== undefined;
  }

  /** True while puts are rejected. Starts a new free-space check if the last one is too old. */
  get isFull(): boolean {
    this.#refreshIfStale();
    return this.#diskFullError !== undefined;
  }

  /**
   * The last measurement, less the bytes written since. Undefined if free space cannot be measured.
   * Starts a new check if the last one is too old, but does not wait for it.
   */
  get space(): DiskSpace | undefined {
    this.#refreshIfStale();
    if (!this.#isMeasured) return undefined;
    const { reserveBytes, resumeRatio, writtenBytes } = this.#deps;
    const freeBytes = Math.max(0, this.#last.freeBytes - writtenBytes() + this.#last.writtenBytes);
    // An exceeded quota rejects puts although the file system has free space.
    const spareBytesMax = this.rejectsPuts ? 0 : Number.POSITIVE_INFINITY;
    const spareBytes = Math.min(spareBytesMax, freeBytes - resumeRatio * reserveBytes);
    return { freeBytes, spareBytes, isLow: spareBytes <= lowSpareFraction * reserveBytes };
  }

  /**
   * Called after each WAL write. Checks free space again if the last check is too old. Checks must
   * be frequent, because compactions and other programs also use space, and flushes need the
   * reserve. `budget.startedAt` approximates the current time and saves a clock read.
   */
  onWritten(): void {
    if (this.#deps.budget.startedAt - this.#refreshedAt > refreshIntervalMs) void this.refresh();
  }

  /** Measures free space. Never rejects: if the measurement fails, writes are allowed. */
  refresh(): Promise<void> {
    this.#pendingRefresh ??= this.#measureFreeSpace();
    return this.#pendingRefresh;
  }

  async #measureFreeSpace(): Promise<void> {
    const { disk, directory, clock, reserveBytes, resumeRatio } = this.#deps;
    this.#refreshedAt = clock.elapsed();
    try {
      const writtenBytes = this.#deps.writtenBytes();
      const flushingBytes = this.#deps.flushingBytes();
      const free = await disk.freeBytes(directory);
      // During a loan, only writes count as having taken space.
      const unlent = this.#last.freeBytes - (writtenBytes - this.#last.writtenBytes);
      const credited = this.#loanCount > 0 ? Math.max(free, unlent) : free;
      this.#last = { freeBytes: credited, writtenBytes };
      this.#isMeasured = Number.isFinite(credited);
      const hasSpace =
        this.#diskFullError === undefined
          ? credited >= reserveBytes && free >= reserveBytes / 2
          : free >= resumeRatio * reserveBytes;
      this.#diskFullError =
        hasSpace && !this.isRecoveryPending ? undefined : this.#createDiskFullError(free);
      // A flush also borrows space: it deletes its WAL after it has written the table.
      const mayDeleteOnLoan = credited + flushingBytes >= reserveBytes / 2 && !this.#rejectsDeletes;
      this.#rejectsDeletes =
        free < reserveBytes * (mayDeleteOnLoan ? minimumReserveFraction / 2 : 1 / 2);
    } catch {
      this.#isMeasured = false;
      this.#diskFullError = this.isRecoveryPending ? this.#createDiskFullError(0) : undefined;
      this.#rejectsDeletes = false;
    } finally {
      this.#pendingRefresh = undefined;
      this.#scheduleRecheck(recheckIntervalMs);
    }
  }

  #scheduleRecheck(delayMs: number): void {
    this.#cancelRecheck?.();
    this.#cancelRecheck =
      this.#diskFullError === undefined || this.#isStopped
        ? undefined
        : this.#deps.clock.setBackgroundTimer?.(delayMs, () => this.refresh());
  }

  /**
   * Runs compactions that use a part of the reserve and then free more than they took. Meanwhile,
   * the space that they may take rejects no write that was allowed before.
   */
  async lendReserve(work: () => Promise<void>): Promise<void> {
    await this.refresh();
    this.#loanCount += 1;
    try {
      await work();
    } finally {
      // A measurement that began during the work must not be judged without the loan.
      await this.#pendingRefresh;
      this.#loanCount -= 1;
      await this.refresh();
    }
  }

  /**
   * Returns the bytes that a compaction may write: the free space minus a part of the reserve.
   * - Normally the whole reserve stays free.
   * - If puts are rejected or the compaction is manual, half of the reserve stays free.
   * - If deletes are rejected too, or the reserve is lent while puts are, only compaction can free
   *   space. Just `minimumReserveFraction` of the reserve then stays free.
   */
  async compactionBytesAvailable(isManual: boolean): Promise<number> {
    await this.refresh();
    const isFull = this.#diskFullError !== undefined;
    const isLastResort = this.#rejectsDeletes || (isFull && isManual && this.#loanCount > 0);
    const fraction = isLastResort ? minimumReserveFraction : isFull || isManual ? 1 / 2 : 1;
    return (await this.freeBytes()) - fraction * this.#deps.reserveBytes;
  }

  /** Whether a flush of `bytes` fits. It may use the whole reserve, because its WAL is then deleted. */
  async hasSpaceToFlush(bytes: number): Promise<boolean> {
    const marginBytes = (this.#deps.reserveBytes * minimumReserveFraction) / 2;
    return !this.isRecoveryPending && (await this.freeBytes()) >= bytes + marginBytes;
  }

  /** Measures the free space, including the reserve. Returns Infinity if that fails. */
  freeBytes(): Promise<number> {
    return this.#deps.disk.freeBytes(this.#deps.directory).catch(() => Number.POSITIVE_INFINITY);
  }

  #refreshIfStale(): void {
    if (this.#deps.clock.elapsed() - this.#refreshedAt > refreshIntervalMs) void this.refresh();
  }

  #createDiskFullError(free: number): EngineError {
    const { reserveBytes: reserve, resumeRatio } = this.#deps;
    return new EngineError(
      "DISK_FULL",
      `only ${formatMebibytes(free)} free on the disk of ${this.#deps.directory}, ` +
        "below the reserve; free up space: " +
        `deletes need ${formatMebibytes(reserve / 2)} ` +
        `and puts need ${formatMebibytes(resumeRatio * reserve)}`,
    );
  }
}

export function isDiskFullError(error: unknown): boolean {
  const cause = isEngineError(error, "IO") ? error.cause : error;
  return hasCode(cause, "DISK_FULL", "ENOSPC", "EDQUOT");
}

/** Builds the error for an append that found no space. Unlike a failed sync, it can be retried. */
export function outOfSpaceError(file: string, cause: unknown): EngineError {
  const message = `write of ${file} failed: ${errorMessage(cause)}; free up space`;
  return new EngineError("DISK_FULL", message, { cause });
}

export function formatMebibytes(bytes: number): string {
  return `${(bytes / (1 << 20)).toFixed(1)} MiB`;
}
