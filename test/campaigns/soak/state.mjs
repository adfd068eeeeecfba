/**
 * Stores the progress of a soak test. The state file is replaced atomically, so the test can resume
 * after any interruption.
 */
import { mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";

export class SoakState {
  #directory;
  #value;
  /** Tasks started by this process. Any other unfinished task was interrupted in an earlier run. */
  #started = new Set();

  constructor(directory, { fresh }) {
    this.#directory = directory;
    if (fresh) rmSync(directory, { recursive: true, force: true });
    mkdirSync(directory, { recursive: true });
    this.#value = this.#read() ?? { version: 1, spentMs: 0, kinds: {}, failures: [] };
  }

  get path() {
    return join(this.#directory, "state.json");
  }

  get spentMs() {
    return this.#value.spentMs;
  }

  get failures() {
    return this.#value.failures;
  }

  of({ name, first }) {
    this.#value.kinds[name] ??= { done: 0, next: first, underWay: [], tasks: 0, ms: 0 };
    return this.#value.kinds[name];
  }

  /** Returns the seed of an interrupted task, or else the next unused seed. */
  nextSeed(kind) {
    const { next, underWay } = this.of(kind);
    return underWay.find((start) => !this.#started.has(`${kind.name} ${start}`)) ?? next;
  }

  /**
   * Records that the task with seed `start` has begun. For a new task (not a rerun), advances the
   * campaign's next unused seed to `next`.
   */
  recordStart(kind, start, next) {
    const progress = this.of(kind);
    this.#started.add(`${kind.name} ${start}`);
    if (start === progress.next) {
      progress.next = next;
      progress.underWay.push(start);
    }
    this.#write();
  }

  recordFinish(kind, { start, done, ms, skipped }) {
    const progress = this.of(kind);
    progress.underWay = progress.underWay.filter((other) => other !== start);
    progress.done += done;
    progress.tasks += 1;
    progress.ms += ms;
    if (skipped !== undefined) progress.skipped = skipped;
    this.#write();
  }

  /** Saves the task's output and returns the path of the log. */
  recordFailure({ name }, { repeat, why, output }) {
    const number = this.#value.failures.length + 1;
    const log = join(this.#directory, `failure-${number}.log`);
    writeFileSync(log, output);
    this.#value.failures.push({ kind: name, repeat, why, log });
    this.#write();
    return log;
  }

  addElapsed(ms) {
    this.#value.spentMs += ms;
    this.#write();
  }

  #read() {
    try {
      const value = JSON.parse(readFileSync(this.path, "utf8"));
      return value.version === 1 ? value : undefined;
    } catch {
      return undefined;
    }
  }

  #write() {
    const temporary = `${this.path}.tmp`;
    writeFileSync(temporary, `${JSON.stringify(this.#value, undefined, 2)}\n`);
    renameSync(temporary, this.path);
  }
}
