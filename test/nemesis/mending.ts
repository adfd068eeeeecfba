/** Schedules the actions that undo faults. Each runs once, after its delay or when the run ends. */

interface Due {
  readonly timer: NodeJS.Timeout;
  mend(): unknown;
}

export class Mending {
  readonly #due = new Set<Due>();
  readonly #running = new Set<Promise<void>>();
  readonly #failed: (error: unknown) => void;
  #isOver = false;

  constructor(failed: (error: unknown) => void) {
    this.#failed = failed;
  }

  /** `heal` may be async. Its errors go to `onError`. */
  later(ms: number, mend: () => unknown): void {
    const due: Due = { mend, timer: setTimeout(() => this.#run(due), this.#isOver ? 0 : ms) };
    this.#due.add(due);
  }

  /** Runs all pending actions now, including those that they schedule. */
  async all(): Promise<void> {
    this.#isOver = true;
    while (this.#due.size + this.#running.size > 0) {
      for (const due of [...this.#due]) this.#run(due);
      await Promise.all(this.#running);
    }
  }

  #run(due: Due): void {
    if (!this.#due.delete(due)) return;
    clearTimeout(due.timer);
    const running: Promise<void> = Promise.resolve()
      .then(due.mend)
      .then(() => undefined, this.#failed)
      .finally(() => this.#running.delete(running));
    this.#running.add(running);
  }
}
