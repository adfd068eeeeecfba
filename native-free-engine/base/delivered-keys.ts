/**
 * Remembers the last state that a watcher delivered for its most recent keys. Every replica reports
 * a write, and only the first report may become an event. No replica reports an expiry.
 */

export interface WatchClock {
  /** Wall-clock time. */
  now(): number;
  /** Monotonic time. */
  elapsed(): number;
  /** Returns a function that cancels the timer. */
  setTimer(ms: number, task: () => void): () => void;
}

/** Memory that several watchers share. */
export interface WatchBudget {
  /** Left for remembered keys. */
  keyBytes: number;
  /** Left for values that were read before their consumer asked for them. */
  aheadBytes: number;
  /** Left for running reads, whose values may be far larger than expected. */
  reads: number;
}

export interface Delivered {
  readonly hash: string;
  /** The watcher's round when the read started. */
  readonly round: number;
  /** When to read the key again, or 0 if no value of it expires. */
  checkAt: number;
  retryMs: number;
}

interface DeliveredKeysDeps {
  readonly budget: WatchBudget;
  readonly clock: WatchClock;
  onExpired(key: string): void;
}

const keysMax = 10_000;
/** A watcher keeps this many keys even if the budget is used up. */
const keysMin = 16;
const entryOverheadBytes = 200;
/** A check visits every key, so checks are at least this far apart. */
const checkDelayMsMin = 200;
/** Limits the effect of a step of the wall clock, and the retries if the nodes' clocks are behind. */
const checkDelayMsMax = 30_000;

export class DeliveredKeys {
  readonly #deps: DeliveredKeysDeps;
  /** In order of delivery. */
  readonly #keys = new Map<string, Delivered>();
  /** Yields the oldest key. A new iterator would pass over all the deleted entries again. */
  #oldest = this.#keys.keys();
  #cancelTimer: (() => void) | undefined;
  #nextCheckAt = Number.POSITIVE_INFINITY;

  constructor(deps: DeliveredKeysDeps) {
    this.#deps = deps;
  }

  get byKey(): ReadonlyMap<string, Readonly<Delivered>> {
    return this.#keys;
  }

  /** `expiresAt` is the first time at which a value of the key expires, or 0 for never. */
  remember(key: string, hash: string, round: number, expiresAt: number): void {
    const { budget } = this.#deps;
    if (!this.#keys.delete(key)) budget.keyBytes -= key.length + entryOverheadBytes;
    this.#keys.set(key, { hash, round, checkAt: expiresAt, retryMs: checkDelayMsMin });
    // An iterator that does not advance keeps every table that the Map has outgrown.
    if (!this.#isFull) this.#oldest = this.#keys.keys();
    while (this.#isFull) this.#forget(this.#oldest.next().value!);
    if (expiresAt !== 0 && expiresAt < this.#nextCheckAt) this.#scheduleCheck(expiresAt);
  }

  clear(): void {
    for (const key of this.#keys.keys()) this.#forget(key);
    this.#oldest = this.#keys.keys();
    this.#cancelTimer?.();
    this.#nextCheckAt = Number.POSITIVE_INFINITY;
  }

  get #isFull(): boolean {
    return this.#keys.size > (this.#deps.budget.keyBytes < 0 ? keysMin : keysMax);
  }

  #forget(key: string): void {
    this.#keys.delete(key);
    this.#deps.budget.keyBytes += key.length + entryOverheadBytes;
  }

  #scheduleCheck(at: number): void {
    const now = this.#deps.clock.now();
    const delayMs = Math.min(checkDelayMsMax, Math.max(checkDelayMsMin, at - now));
    if (now + delayMs >= this.#nextCheckAt) return;
    this.#cancelTimer?.();
    this.#nextCheckAt = now + delayMs;
    this.#cancelTimer = this.#deps.clock.setTimer(delayMs, () => this.#check());
  }

  #check(): void {
    const now = this.#deps.clock.now();
    let next = Number.POSITIVE_INFINITY;
    this.#nextCheckAt = next;
    for (const [key, delivered] of this.#keys) {
      if (delivered.checkAt === 0) continue;
      if (delivered.checkAt <= now) {
        // The value stays if the nodes' clocks are behind.
        delivered.checkAt = now + delivered.retryMs;
        delivered.retryMs = Math.min(checkDelayMsMax, 1.5 * delivered.retryMs);
        this.#deps.onExpired(key);
      }
      next = Math.min(next, delivered.checkAt);
    }
    if (Number.isFinite(next)) this.#scheduleCheck(next);
  }
}
