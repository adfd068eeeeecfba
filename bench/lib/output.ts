/** Output streams and progress reporting of a benchmark run. */

/** Who runs the suite, and where what it says goes. */
export interface BenchOutput {
  /** As in "npm run bench --": the results keep it, with its arguments. */
  readonly command: string;
  /** Results. */
  print(text: string): void;
  /** Progress, and what went wrong. */
  note(line: string): void;
}

export function duration(seconds: number): string {
  if (seconds < 90) return `${Math.max(1, Math.round(seconds))} s`;
  if (seconds < 90 * 60) return `${Math.round(seconds / 60)} min`;
  return `${(seconds / 3600).toFixed(1)} h`;
}

/** Says what begins, how much time has gone, and about how much is left. */
export class Progress {
  readonly #total: number;
  readonly #say: (line: string) => void;
  readonly #now: () => number;
  readonly #beganAt: number;
  #done = 0;

  /** The seconds that are forecast for all steps together. */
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
    // The first steps say little about the others: believe them as far as they go.
    const believed = Math.min(1, (10 * this.#done) / this.#total);
    const pace = this.#done === 0 ? 1 : 1 - believed + (believed * gone) / this.#done;
    const left = Math.max(0, this.#total - this.#done) * pace;
    this.#say(`${step} (${duration(gone)} gone, about ${duration(left)} left)`);
  }

  /** A step has ended that was forecast to take so long. */
  end(seconds: number): void {
    this.#done += seconds;
  }
}
