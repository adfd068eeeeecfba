/**
 * Virtual clock for the crash test scripts. A sleep finishes on the next event-loop turn and
 * advances the clock. Tests therefore spend no real time waiting for idle compactions or write
 * stalls. A sleep of `foreverMs` or longer never finishes.
 */
import type { Clock } from "../../native-free-engine/env/clock.ts";

/**
 * Time added per call to `elapsed`. The step is small, so that the engine does not consider the
 * disk slow when it times a sync.
 */
const stepMs = 0.01;
const foreverMs = 1e9;

export class ScriptClock implements Clock {
  #elapsed = 0;

  now(): number {
    return 1_700_000_000_000 + Math.floor(this.#elapsed);
  }

  elapsed(): number {
    this.#elapsed += stepMs;
    return this.#elapsed;
  }

  async sleep(ms: number): Promise<void> {
    if (ms >= foreverMs) return new Promise(() => {});
    const until = this.#elapsed + ms;
    await new Promise((resolve) => setImmediate(resolve));
    this.#elapsed = Math.max(this.#elapsed, until);
  }
}
