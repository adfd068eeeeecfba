/**
 * Decides which locks of a group wait for their keys. A lock that waits is granted before any larger
 * key is requested, which prevents deadlock. So each costs a step, and the others are sent together.
 */

/** Locking this many keys one by one costs no more than another refused attempt. */
const fewKeysMax = 6;
const refusedAttemptsMax = 5;

export class LockOrder {
  readonly #refused = new Set<string>();
  #refusedAttemptCount = 0;

  recordRefusal(name: string): void {
    this.#refused.add(name);
  }

  recordRefusedAttempt(): void {
    this.#refusedAttemptCount += 1;
  }

  /** Returns the index of the first lock at or after `from` that waits. `names` are in key order. */
  nextWaiting(names: readonly string[], from: number): number {
    const [count, last] = [this.#refusedAttemptCount, names.length - 1];
    if (from === 0) return 0;
    if (count === 0) return last;
    if (names.length <= fewKeysMax || count >= refusedAttemptsMax) return from;
    // Another group releases its keys together, so the second attempt waits for only one of them.
    const index = names.findIndex(
      (name, i) => (count === 1 || i >= from) && this.#refused.has(name),
    );
    return index < from ? last : index;
  }
}
