/** Output streams and progress reporting of a benchmark run. */

export interface BenchOutput {
  /** The command prefix to record in the report, such as "npm run bench --". */
  readonly command: string;
  /** Prints results. */
  print(text: string): void;
  /** Prints progress and errors. */
  note(line: string): void;
}

export function formatRoughDuration(seconds: number): string {
  if (seconds < 90) return `${Math.max(1, Math.round(seconds))} s`;
  if (seconds < 90 * 60) return `${Math.round(seconds / 60)} min`;
  return `${(seconds / 3600).toFixed(1)} h`;
}

/** Logs each step with the elapsed time and the estimated remaining time. */
export class BenchProgress {
  readonly #estimatedTotalSeconds: number;
  readonly #log: (line: string) => void;
  readonly #now: () => number;
  readonly #startedAt: number;
  #completedSeconds = 0;

  /** `seconds` is the estimated duration of all steps. */
  constructor(
    seconds: number,
    log: (line: string) => void,
    now: () => number = () => performance.now() / 1000,
  ) {
    this.#estimatedTotalSeconds = seconds;
    this.#log = log;
    this.#now = now;
    this.#startedAt = now();
  }

  beginStep(step: string): void {
    const elapsed = this.#now() - this.#startedAt;
    // Scale the remaining estimate by the ratio of actual to estimated time so far. That ratio is
    // noisy at first, so its weight grows from 0 to 1 over the first 10 % of the run.
    const weight = Math.min(1, (10 * this.#completedSeconds) / this.#estimatedTotalSeconds);
    const pace =
      this.#completedSeconds === 0 ? 1 : 1 - weight + (weight * elapsed) / this.#completedSeconds;
    const left = Math.max(0, this.#estimatedTotalSeconds - this.#completedSeconds) * pace;
    this.#log(
      `${step} (${formatRoughDuration(elapsed)} elapsed, about ${formatRoughDuration(left)} left)`,
    );
  }

  /** Completes a step. `seconds` is its estimated duration, not the measured one. */
  endStep(seconds: number): void {
    this.#completedSeconds += seconds;
  }
}
