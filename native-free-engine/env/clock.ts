/** The engine's time source. Wall time is used only for expiry, never to order writes. */
export interface Clock {
  /** Wall-clock time in Unix milliseconds. May jump in either direction. */
  now(): number;
  /** The real wall-clock time, if `now` may follow the fake date of an application's tests. */
  realNow?(): number;
  /** Monotonic time in fractional milliseconds, from an arbitrary origin. */
  elapsed(): number;
  /** Resolves after at least `ms` milliseconds, or on the next event-loop turn if `ms` is 0. */
  sleep(ms: number): Promise<void>;
  /**
   * Runs `task`, which must not reject, after about `ms` milliseconds without keeping the process
   * alive. Returns a function that cancels the timer. A test clock omits this method to disable
   * periodic background work.
   */
  setBackgroundTimer?(ms: number, task: () => Promise<void>): () => void;
  /** A timer of a watch, which keeps the process alive. A test clock may omit it. */
  setTimer?(ms: number, task: () => void): () => void;
  /**
   * Resolves once the thread pool has run a task that does no I/O, and never rejects. A test clock
   * omits this method, because its disk does not use the pool.
   */
  runEmptyPoolTask?(): Promise<void>;
}

/**
 * Returns the time up to which a flush or compaction may drop expired entries. A fake date hides
 * entries only while it lasts.
 */
export function discardTime(clock: Clock): number {
  return Math.min(clock.now(), clock.realNow?.() ?? Number.POSITIVE_INFINITY);
}
