/**
 * Removes a run's processes, mounts, namespaces and directories. Steps run once, in reverse order.
 * They are synchronous so that they also work in an exit handler.
 */

interface Step {
  readonly description: string;
  undo(): void;
}

export class Teardown {
  readonly #steps = new Set<Step>();
  readonly failures: string[] = [];
  readonly #atExit = (): void => this.run();

  constructor() {
    process.on("exit", this.#atExit);
  }

  /** Registers a cleanup step. The caller can use the returned function to run the step early. */
  add(description: string, undo: () => void): () => void {
    const step: Step = { description, undo };
    this.#steps.add(step);
    return () => this.#undo(step);
  }

  run(): void {
    for (const step of [...this.#steps].reverse()) this.#undo(step);
    process.off("exit", this.#atExit);
  }

  #undo(step: Step): void {
    if (!this.#steps.delete(step)) return;
    try {
      step.undo();
    } catch (error) {
      this.failures.push(
        `${step.description}: ${error instanceof Error ? error.message : String(error)}`,
      );
    }
  }
}
