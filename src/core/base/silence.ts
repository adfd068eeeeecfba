/**
 * Measures how long a node has been silent while a reply is due. A write that cannot be repeated is
 * lost on a frozen node, so the client must detect one sooner than the keep-alive does.
 */

const pingAfterMs = 300;
/** A longer gap between two checks is a stall of this process, and does not count as silence. */
const checkGapMsMax = 150;
/** New calls avoid a node that has been silent for this long. */
const unresponsiveMs = 800;
/** A write that cannot be repeated fails after its node has been silent for this long. */
export const silentMsMax = 1_600;

export class SilenceTimer {
  readonly #ping: () => void;
  #silentMs = 0;
  #hasPinged = false;
  #checkedAt: number | undefined;

  constructor(ping: () => void) {
    this.#ping = ping;
  }

  get isUnresponsive(): boolean {
    return this.#silentMs >= unresponsiveMs;
  }

  /** Call regularly while a reply is due. Returns the length of the silence in ms. */
  check(now: number): number {
    this.#silentMs += Math.min(checkGapMsMax, now - (this.#checkedAt ?? now));
    this.#checkedAt = now;
    if (this.#silentMs >= pingAfterMs && !this.#hasPinged) {
      // The node answers this ping whenever it resumes, so one is enough.
      this.#hasPinged = true;
      this.#ping();
    }
    return this.#silentMs;
  }

  reset(): void {
    this.#silentMs = 0;
    this.#hasPinged = false;
    this.#checkedAt = undefined;
  }
}
