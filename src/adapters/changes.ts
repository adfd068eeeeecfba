/** Converts the events of a watch to unstorage's `update` and `remove`. */
import type { WatchEvent } from "../client/api.ts";
import { isClusterError, messageOf } from "../errors.ts";

type Change = "update" | "remove";
export type KeyEvent = WatchEvent<Uint8Array, string>;

export type ChangeListener = (change: Change, key: string) => unknown;

/**
 * unstorage has no event for a `reset`. This class compares the state that follows one with the
 * versions that it has seen, which finds the changes that the watch missed.
 */
class KnownVersions {
  readonly #versions = new Map<string, string | undefined>();
  /** The known keys that the watch has not yielded since the last `reset`. */
  #unconfirmed = new Set<string>();

  apply(event: KeyEvent): [Change, string][] {
    switch (event.type) {
      case "put": {
        const { key, version } = event;
        const isKnown = version !== undefined && this.#versions.get(key) === version;
        this.#versions.set(key, version);
        this.#unconfirmed.delete(key);
        return isKnown ? [] : [["update", key]];
      }
      case "delete":
        return [this.#remove(event.key)];
      case "reset":
        this.#unconfirmed = new Set(this.#versions.keys());
        return [];
      case "ready":
        return [...this.#unconfirmed].map((key) => this.#remove(key));
      case "stale":
        return [];
    }
  }

  #remove(key: string): [Change, string] {
    this.#versions.delete(key);
    this.#unconfirmed.delete(key);
    return ["remove", key];
  }
}

/**
 * Resolves after the initial state, and from then on calls `listener` until the watch ends. unstorage
 * cannot receive a later failure, so that becomes a process warning.
 */
export function forwardChanges(
  events: AsyncIterable<KeyEvent>,
  listener: ChangeListener,
): Promise<void> {
  const known = new KnownVersions();
  const notify = async (change: Change, key: string): Promise<unknown> => listener(change, key);
  let isReady = false;
  return new Promise((resolve, reject) => {
    const consume = async (): Promise<void> => {
      for await (const event of events) {
        const changes = known.apply(event);
        if (isReady) {
          for (const [change, key] of changes)
            notify(change, key).catch((error: unknown) => warn("a watch listener failed", error));
        } else if (event.type === "ready") {
          isReady = true;
          resolve();
        }
      }
    };
    consume().then(resolve, (error: unknown) => {
      if (!isReady) reject(error);
      else if (!isClusterError(error, "CLOSED")) warn("a watch ended", error);
    });
  });
}

function warn(problem: string, cause: unknown): void {
  const message = `everwrite/unstorage: ${problem}: ${messageOf(cause)}`;
  process.emitWarning(message, { code: "EVERWRITE_WATCH_FAILED" });
}
