/** Moves records between two key prefixes, one transaction at a time. */
import { setTimeout as sleep } from "node:timers/promises";
import { randomBelow } from "../linearizability/history.mjs";

export const records = Array.from({ length: 20 }, (_, i) => `job-${i}`);
const places = ["done", "queued"];
const retryMs = 100;

export async function createRecords(bucket) {
  await bucket.atomic(records.map((value) => ({ type: "set", key: `queued/${value}`, value })));
}

export class RenameLoad {
  failures = [];
  count = 0;
  #longestMs = 0;
  #isStopping = false;
  #caller;

  constructor(bucket) {
    this.#caller = this.#repeat(bucket);
  }

  async stop() {
    this.#isStopping = true;
    await this.#caller;
  }

  /** Returns the latency of the slowest rename since the last call. */
  takeLongestMs() {
    const ms = Math.round(this.#longestMs);
    this.#longestMs = 0;
    return ms;
  }

  async #repeat(bucket) {
    while (!this.#isStopping) {
      const value = records[randomBelow(records.length)];
      const [from, to] = randomBelow(2) === 0 ? places : places.toReversed();
      const startedAt = performance.now();
      try {
        await bucket.atomic([
          { type: "delete", key: `${from}/${value}` },
          { type: "set", key: `${to}/${value}`, value },
        ]);
        this.count += 1;
        this.#longestMs = Math.max(this.#longestMs, performance.now() - startedAt);
      } catch ({ code, message }) {
        this.failures.push(`rename: ${code}: ${message}`);
        await sleep(retryMs);
      }
    }
  }
}
