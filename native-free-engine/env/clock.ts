/** The engine's time source. Wall time is used only for expiry; no clock orders writes. */
export interface Clock {
  /** Wall-clock time in Unix milliseconds. May jump in either direction. */
  now(): number;
  /** Monotonic time in fractional milliseconds, from an arbitrary origin. */
  elapsed(): number;
  /** Resolves after at least `ms` milliseconds. 0 waits for the next event-loop turn. */
  sleep(ms: number): Promise<void>;
}
