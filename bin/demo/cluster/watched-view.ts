/** The demo's watcher: keeps the last value of every key that changes after it is ready. */
import { setTimeout as sleep } from "node:timers/promises";
import type { Client, Watch } from "../../../src/client/api.ts";
import { messageOf } from "../../../src/errors.ts";
import type { ExpectedValues } from "./load.ts";

const pollIntervalMs = 20;

export class WatchedView {
  readonly values = new Map<string, readonly string[]>();
  isReady = false;
  /** The message of the error that ended the watch. */
  failure: string | undefined;
  readonly #watch: Watch<string, string>;
  readonly #following: Promise<void>;

  constructor(client: Client) {
    this.#watch = client.watch({
      prefix: "",
      changesOnly: true,
      keyEncoding: "utf8",
      valueEncoding: "utf8",
    });
    this.#following = this.#follow().catch((error: unknown) => {
      this.failure = messageOf(error);
    });
  }

  /** Returns once `predicate` holds, the watch has failed or the time is up. */
  async waitUntil(predicate: () => boolean, timeoutMs: number): Promise<void> {
    const deadline = performance.now() + timeoutMs;
    while (!predicate() && this.failure === undefined && performance.now() < deadline)
      await sleep(pollIntervalMs);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#watch.return();
    await this.#following;
  }

  async #follow(): Promise<void> {
    for await (const event of this.#watch) {
      if (event.type === "reset") this.values.clear();
      else if (event.type === "put") this.values.set(event.key, event.values);
      else if (event.type === "delete") this.values.delete(event.key);
      else this.isReady = event.type === "ready";
    }
  }
}

/** Counts the keys that are missing from the view, have another value in it, or are only in it. */
export function countDifferences(
  view: ReadonlyMap<string, readonly string[]>,
  expected: ExpectedValues,
): number {
  const wrong = [...expected].filter(
    ([key, value]) => !view.get(key)?.every((one) => one === value),
  );
  return wrong.length + [...view.keys()].filter((key) => !expected.has(key)).length;
}
