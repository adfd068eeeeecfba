/**
 * Monitors free disk space and keeps a reserve, so that memtables can always be flushed. Puts are
 * rejected below the reserve and resume automatically. Deletes eventually free space, so they may
 * use half of the reserve. Reads are never rejected.
 */

import { EngineError, isEngineError } from "../errors.ts";
import type { Clock } from "./clock.ts";
import type { Disk } from "./disk.ts";
import type { Turn } from "./event-loop-budget.ts";

/** Interval between free-space checks while writes arrive. */
const askAgainMs = 100;
/** Hysteresis: puts resume once free space reaches this multiple of the reserve. */
const resumeRatio = 1.5;
/** Fraction of the reserve that compactions always leave for flushes, WALs and the manifest. */
const lastShare = 1 / 8;

export class DiskSpace {
  readonly #disk: Disk;
  readonly #directory: string;
  readonly #reserveBytes: number;
  readonly #clock: Clock;
  readonly #turn: Turn;
  #refusal: EngineError | undefined;
  #isAlmostGone = false;
  #asking: Promise<void> | undefined;
  #askedAt = Number.NEGATIVE_INFINITY;

  constructor(parts: {
    readonly disk: Disk;
    readonly directory: string;
    readonly reserveBytes: number;
    readonly clock: Clock;
    readonly turn: Turn;
  }) {
    this.#disk = parts.disk;
    this.#directory = parts.directory;
    this.#reserveBytes = parts.reserveBytes;
    this.#clock = parts.clock;
    this.#turn = parts.turn;
  }

  /** Throws DISK_FULL if there is too little free space for this kind of write. */
  admit(work: "fills" | "frees"): void {
    const refusal = this.#refusal;
    if (refusal === undefined) return;
    this.#askAgain();
    if (work === "fills" || this.#isAlmostGone) throw refusal;
  }

  /** True while puts are rejected. Also refreshes a stale reading in the background. */
  get isFull(): boolean {
    this.#askAgain();
    return this.#refusal !== undefined;
  }

  /**
   * Rechecks periodically during writes: compactions and other programs also use space, and one
   * ENOSPC fails the WAL permanently. Uses the turn's start time to avoid reading the clock.
   */
  onWritten(): void {
    if (this.#turn.startedAt - this.#askedAt > askAgainMs) this.askSoon();
  }

  askSoon(): void {
    void this.ask();
  }

  /** Measures free space. Never rejects: if the measurement fails, writes are allowed. */
  ask(): Promise<void> {
    this.#asking ??= this.#ask();
    return this.#asking;
  }

  async #ask(): Promise<void> {
    this.#askedAt = this.#clock.elapsed();
    try {
      const free = await this.#disk.freeBytes(this.#directory);
      const need = this.#reserveBytes * (this.#refusal === undefined ? 1 : resumeRatio);
      this.#refusal = free >= need ? undefined : this.#full(free);
      this.#isAlmostGone = free < this.#reserveBytes / 2;
    } catch {
      this.#refusal = undefined;
    } finally {
      this.#asking = undefined;
    }
  }

  /**
   * Returns the bytes that a compaction may write. It must leave the whole reserve while puts are
   * accepted, or half if only deletes are accepted or the compaction is manual. Once deletes are
   * rejected too, only compaction can free space, so it leaves just `minimumReserveFraction`.
   */
  async roomToMerge({ isAsked }: { readonly isAsked: boolean }): Promise<number> {
    await this.ask();
    const isForPuts = this.#refusal === undefined && !isAsked;
    const share = this.#isAlmostGone ? lastShare : isForPuts ? 1 : 1 / 2;
    return this.#disk.freeBytes(this.#directory).then(
      (free) => free - share * this.#reserveBytes,
      () => Number.POSITIVE_INFINITY,
    );
  }

  #askAgain(): void {
    if (this.#clock.elapsed() - this.#askedAt > askAgainMs) this.askSoon();
  }

  #full(free: number): EngineError {
    const reserve = this.#reserveBytes;
    return new EngineError(
      "DISK_FULL",
      `only ${mebibytes(free)} free on the disk of ${this.#directory}; free up space: ` +
        `deletes need ${mebibytes(reserve / 2)} and puts need ${mebibytes(resumeRatio * reserve)}`,
    );
  }
}

export function isNoRoom(error: unknown): boolean {
  if (isEngineError(error, "DISK_FULL")) return true;
  const cause = isEngineError(error, "IO") ? error.cause : error;
  const system = (cause as { code?: unknown } | undefined)?.code;
  return system === "ENOSPC" || system === "EDQUOT";
}

export function mebibytes(bytes: number): string {
  return `${(bytes / (1 << 20)).toFixed(1)} MiB`;
}
