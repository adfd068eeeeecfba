/**
 * The phi accrual failure detector (Hayashibara et al., 2004). Phi measures how unlikely the
 * current silence is, given past reply intervals. The false positive rate is 1 in 10 at phi 1, and
 * 1 in 10^8 at phi 8.
 */

const intervalSamplesMax = 64;
/** Minimum standard deviation. Without it, slight jitter would make a very regular peer suspect. */
const deviationMsMin = 100;

export class PhiAccrualDetector {
  readonly #intervals: number[] = [];
  #nextSampleIndex = 0;
  #intervalSum = 0;
  #sumOfSquares = 0;
  #lastArrivalAt: number | undefined;

  recordArrival(now: number): void {
    if (this.#lastArrivalAt !== undefined) this.#addInterval(now - this.#lastArrivalAt);
    this.#lastArrivalAt = now;
  }

  /** Restarts the current interval without recording a sample, for example after a local stall. */
  resetSilence(now: number): void {
    if (this.#lastArrivalAt !== undefined) this.#lastArrivalAt = now;
  }

  get hasEnoughSamples(): boolean {
    return this.#intervals.length >= 2;
  }

  /** Returns phi, or 0 with fewer than two samples. */
  valueAt(now: number): number {
    const count = this.#intervals.length;
    if (this.#lastArrivalAt === undefined || count < 2) return 0;
    const mean = this.#intervalSum / count;
    const variance = Math.max(0, this.#sumOfSquares / count - mean * mean);
    const deviation = Math.max(deviationMsMin, Math.sqrt(variance));
    return phiOf((now - this.#lastArrivalAt - mean) / deviation);
  }

  #addInterval(interval: number): void {
    const old = this.#intervals[this.#nextSampleIndex];
    if (old !== undefined) {
      this.#intervalSum -= old;
      this.#sumOfSquares -= old * old;
    }
    this.#intervals[this.#nextSampleIndex] = interval;
    this.#nextSampleIndex = (this.#nextSampleIndex + 1) % intervalSamplesMax;
    this.#intervalSum += interval;
    this.#sumOfSquares += interval * interval;
  }
}

/** Returns -log10 P(X > deviations) for a standard normal variable X. */
function phiOf(deviations: number): number {
  // Logistic approximation of the normal CDF. Avoid `Math.exp` where it could underflow.
  const exponent = -deviations * (1.5976 + 0.070566 * deviations * deviations);
  if (exponent < -200) return -exponent / Math.LN10;
  const e = Math.exp(exponent);
  const tailProbability = deviations > 0 ? e / (1 + e) : 1 - 1 / (1 + e);
  return -Math.log10(Math.max(tailProbability, Number.MIN_VALUE));
}
