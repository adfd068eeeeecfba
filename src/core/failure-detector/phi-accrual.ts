/**
 * The phi accrual failure detector (Hayashibara et al., 2004). Phi measures how unlikely the
 * current silence is, given past reply intervals. The false positive rate is 1 in 10 at phi 1, and
 * 1 in 10^8 at phi 8.
 */

const windowLength = 64;
/** Lower bound on the standard deviation, so that very regular replies still tolerate jitter. */
const deviationMsMin = 100;

export class Phi {
  readonly #intervals: number[] = [];
  #next = 0;
  #sum = 0;
  #squares = 0;
  #last: number | undefined;

  arrived(now: number): void {
    if (this.#last !== undefined) this.#add(now - this.#last);
    this.#last = now;
  }

  /** Restarts the current interval without recording a sample, for example after a local stall. */
  forgive(now: number): void {
    if (this.#last !== undefined) this.#last = now;
  }

  get hasLearnt(): boolean {
    return this.#intervals.length >= 2;
  }

  /** Returns phi, or 0 with fewer than two samples. */
  at(now: number): number {
    const count = this.#intervals.length;
    if (this.#last === undefined || count < 2) return 0;
    const mean = this.#sum / count;
    const variance = Math.max(0, this.#squares / count - mean * mean);
    const deviation = Math.max(deviationMsMin, Math.sqrt(variance));
    return phiOf((now - this.#last - mean) / deviation);
  }

  #add(interval: number): void {
    const old = this.#intervals[this.#next];
    if (old !== undefined) {
      this.#sum -= old;
      this.#squares -= old * old;
    }
    this.#intervals[this.#next] = interval;
    this.#next = (this.#next + 1) % windowLength;
    this.#sum += interval;
    this.#squares += interval * interval;
  }
}

/** Returns -log10 P(X > deviations) for a standard normal variable X. */
function phiOf(deviations: number): number {
  // Logistic approximation of the normal CDF. The far tail skips exp, which could underflow.
  const exponent = -deviations * (1.5976 + 0.070566 * deviations * deviations);
  if (exponent < -200) return -exponent / Math.LN10;
  const e = Math.exp(exponent);
  const beyond = deviations > 0 ? e / (1 + e) : 1 - 1 / (1 + e);
  return -Math.log10(Math.max(beyond, Number.MIN_VALUE));
}
