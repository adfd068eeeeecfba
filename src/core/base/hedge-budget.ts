/**
 * A token bucket that allows one hedged read per `oneIn` reads. When all replicas are slow, hedging
 * every read would only add load (scylladb#7979).
 */

/** Bucket capacity in hedged reads, which lets a short latency spike be hedged in full. */
const savedMax = 16;

export class Hedges {
  readonly #oneIn: number;
  /** Each read adds one token. A hedged read costs `oneIn` tokens. */
  #saved: number;

  constructor(oneIn: number) {
    this.#oneIn = oneIn;
    this.#saved = oneIn;
  }

  earn(): void {
    if (this.#saved < savedMax * this.#oneIn) this.#saved += 1;
  }

  take(): boolean {
    if (this.#saved < this.#oneIn) return false;
    this.#saved -= this.#oneIn;
    return true;
  }
}
