/**
 * A full disk is met before it hurts: below a reserve, puts are refused while everything that is
 * in memory can still be flushed; above it, they resume by themselves. Deletions make room
 * in the end, so half of the reserve is theirs; merges take what those leave who may still write
 * (merge-room.ts). Reads always go on.
 */

import { EngineError, isEngineError } from "../errors.ts";
import type { Clock } from "./clock.ts";
import type { Disk } from "./disk.ts";
import type { Turn } from "./event-loop-budget.ts";

/** While it is written to, and while writes are refused, the disk is asked this often. */
const askAgainMs = 100;
/** Writes resume with half as much again free, so that the two states do not alternate. */
const resumeRatio = 1.5;
/** Of the reserve, what no merge takes: flushes, logs and the manifest go on with it. */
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

  /** Throws where that may not be done now. */
  admit(work: "fills" | "frees"): void {
    const refusal = this.#refusal;
    if (refusal === undefined) return;
    this.#askAgain();
    if (work === "fills" || this.#isAlmostGone) throw refusal;
  }

  /** Whether puts are refused. To look at it has the disk looked at, where nobody writes, too. */
  get isFull(): boolean {
    this.#askAgain();
    return this.#refusal !== undefined;
  }

  /**
   * Called at each write: merges and other programs take space too, and one write that finds none
   * would end them all. The turn's time is at hand, and exact enough.
   */
  onWritten(): void {
    if (this.#turn.startedAt - this.#askedAt > askAgainMs) this.askSoon();
  }

  /** Looks at the disk without waiting: called whenever a segment was filled. */
  askSoon(): void {
    void this.ask();
  }

  /** Looks at the disk. Never rejects: a disk that cannot tell counts as having room. */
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
   * How much a merge may write. Whoever is still admitted keeps his share: puts the reserve, and
   * deletions half of it, which is enough where the merge was asked for. Where nobody is, only a
   * merge can help.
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
      `only ${mebibytes(free)} free on the disk of ${this.#directory}, below the reserve: ` +
        `deletions take ${mebibytes(reserve / 2)}, puts ${mebibytes(resumeRatio * reserve)}`,
    );
  }
}

/** Whether it is over once the disk has room. */
export function isNoRoom(error: unknown): boolean {
  if (isEngineError(error, "DISK_FULL")) return true;
  const cause = isEngineError(error, "IO") ? error.cause : error;
  const system = (cause as { code?: unknown } | undefined)?.code;
  return system === "ENOSPC" || system === "EDQUOT";
}

export function mebibytes(bytes: number): string {
  return `${(bytes / (1 << 20)).toFixed(1)} MiB`;
}
