/** Soak progress. The state file is replaced atomically, so a soak can resume after any stop. */
import { mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";

export class State {
  #directory;
  #value;
  /** Tasks started by this process. Any other unfinished task was interrupted in an earlier run. */
  #taken = new Set();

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
  startOf(kind) {
    const { next, underWay } = this.of(kind);
    return underWay.find((start) => !this.#taken.has(`${kind.name} ${start}`)) ?? next;
  }

  /** Records a started task. Advances to the seed `next` unless the task is a rerun. */
  begin(kind, start, next) {
    const known = this.of(kind);
    this.#taken.add(`${kind.name} ${start}`);
    if (start === known.next) {
      known.next = next;
      known.underWay.push(start);
    }
    this.#write();
  }

  finished(kind, { start, done, ms, skipped }) {
    const known = this.of(kind);
    known.underWay = known.underWay.filter((other) => other !== start);
    known.done += done;
    known.tasks += 1;
    known.ms += ms;
    if (skipped !== undefined) known.skipped = skipped;
    this.#write();
  }

  /** Saves the task's output and returns the path of the log. */
  failed({ name }, { repeat, why, output }) {
    const number = this.#value.failures.length + 1;
    const log = join(this.#directory, `failure-${number}.log`);
    writeFileSync(log, output);
    this.#value.failures.push({ kind: name, repeat, why, log });
    this.#write();
    return log;
  }

  spend(ms) {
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
