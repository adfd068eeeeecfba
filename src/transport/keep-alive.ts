/**
 * Terminates connections that miss two consecutive probes, as after a network failure or a frozen
 * peer. A stall of the local process resets the count, because replies could not be read.
 */
export interface ProbeTarget {
  /** Sends a ping. Returns false if nothing was received since the previous probe. */
  probe(): boolean;
  terminate(): void;
}

const missesMax = 2;

export class KeepAlive {
  readonly #intervalMs: number;
  readonly #misses = new Map<ProbeTarget, number>();
  readonly #timer: NodeJS.Timeout;
  #lastSweepAt = performance.now();

  constructor(intervalMs = 5_000) {
    this.#intervalMs = intervalMs;
    this.#timer = setInterval(() => this.#sweep(), intervalMs);
    this.#timer.unref();
  }

  add(socket: ProbeTarget): void {
    this.#misses.set(socket, 0);
  }

  delete(socket: ProbeTarget): void {
    this.#misses.delete(socket);
  }

  stop(): void {
    clearInterval(this.#timer);
    this.#misses.clear();
  }

  #sweep(): void {
    const now = performance.now();
    const wasStalled = now - this.#lastSweepAt > 1.5 * this.#intervalMs;
    this.#lastSweepAt = now;
    for (const [socket, misses] of this.#misses) {
      const isAlive = socket.probe();
      if (isAlive || wasStalled) this.#misses.set(socket, 0);
      else if (misses + 1 >= missesMax) socket.terminate();
      else this.#misses.set(socket, misses + 1);
    }
  }
}
