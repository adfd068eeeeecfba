/**
 * Decides which lock requests of a group wait for a locked key, and which are refused at once. A
 * request that waits is granted before any larger key is requested, which prevents deadlock. Each
 * one therefore costs a round trip. The requests that do not wait are sent together with the next
 * one that does.
 *
 * Example: a group has keys a, b, c and d. Its first attempt waits for a, the primary. It then
 * requests b, c and d together, and only d waits. If b is refused and the attempt aborts, the next
 * attempt waits for each key in turn, because the group has at most 6 keys.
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
