/**
 * Terminates connections that miss two consecutive probes, as after a network failure or a frozen
 * peer. A stall of the local process resets the count, because replies could not be read.
 */
export interface Probed {
  /** Sends a ping. Returns false if nothing was received since the previous probe. */
  probe(): boolean;
  terminate(): void;
}

const missesMax = 2;

export class KeepAlive {
  readonly #everyMs: number;
  readonly #misses = new Map<Probed, number>();
  readonly #timer: NodeJS.Timeout;
  #lastAt = performance.now();

  constructor(everyMs = 5_000) {
    this.#everyMs = everyMs;
    this.#timer = setInterval(() => this.#sweep(), everyMs);
    this.#timer.unref();
  }

  add(socket: Probed): void {
    this.#misses.set(socket, 0);
  }

  delete(socket: Probed): void {
    this.#misses.delete(socket);
  }

  stop(): void {
    clearInterval(this.#timer);
    this.#misses.clear();
  }

  #sweep(): void {
    const now = performance.now();
    const stoodStill = now - this.#lastAt > 1.5 * this.#everyMs;
    this.#lastAt = now;
    for (const [socket, misses] of this.#misses) {
      const isHeard = socket.probe();
      if (isHeard || stoodStill) this.#misses.set(socket, 0);
      else if (misses + 1 >= missesMax) socket.terminate();
      else this.#misses.set(socket, misses + 1);
    }
  }
}
