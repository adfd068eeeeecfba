/** Output streams and progress reporting of a benchmark run. */

export interface BenchOutput {
  /** The command prefix to record in the report, such as "npm run bench --". */
  readonly command: string;
  /** Prints results. */
  print(text: string): void;
  /** Prints progress and errors. */
  note(line: string): void;
}

export function duration(seconds: number): string {
  if (seconds < 90) return `${Math.max(1, Math.round(seconds))} s`;
  if (seconds < 90 * 60) return `${Math.round(seconds / 60)} min`;
  return `${(seconds / 3600).toFixed(1)} h`;
}

/** Logs each step with the elapsed time and the estimated remaining time. */
export class Progress {
  readonly #total: number;
  readonly #say: (line: string) => void;
  readonly #now: () => number;
  readonly #beganAt: number;
  #done = 0;

  /** `seconds` is the estimated duration of all steps. */
  constructor(
    seconds: number,
    say: (line: string) => void,
    now: () => number = () => performance.now() / 1000,
  ) {
    this.#total = seconds;
    this.#say = say;
    this.#now = now;
    this.#beganAt = now();
  }

  begin(step: string): void {
    const gone = this.#now() - this.#beganAt;
    // Early steps are a poor sample, so phase in the observed pace over the first 10 % of the run.
    const believed = Math.min(1, (10 * this.#done) / this.#total);
    const pace = this.#done === 0 ? 1 : 1 - believed + (believed * gone) / this.#done;
    const left = Math.max(0, this.#total - this.#done) * pace;
    this.#say(`${step} (${duration(gone)} elapsed, about ${duration(left)} left)`);
  }

  /** Completes a step. `seconds` is its estimated duration, not the measured one. */
  end(seconds: number): void {
    this.#done += seconds;
  }
}
