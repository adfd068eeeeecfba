/**
 * Queues a client's `set` and `delete` calls per key, so that they create no siblings among
 * themselves. Consecutive waiting calls are coalesced: only the last value is written, and all of
 * them share the result. A burst of calls on one key therefore costs two writes.
 */
import type { SetOptions, Stored } from "./api.ts";
import type { Update } from "./update.ts";
import type { QueuedUpdate, UpdateQueue } from "./update-queue.ts";

interface Overwrite {
  /** Undefined deletes the key. */
  readonly value: Uint8Array | undefined;
  readonly options: SetOptions;
  /** The session that must record the write, if any. */
  readonly session: object | undefined;
}

/** Calls are coalesced only if these options are equal, so each gets the guarantees it asked for. */
const sharedOptions = ["r", "w", "strict", "trace", "timeoutMs", "signal"] as const;

export function queueOverwrite(
  queue: UpdateQueue,
  update: Update,
  write: Overwrite,
): Promise<Stored> {
  const last = queue.lastQueued(update.name);
  if (last instanceof QueuedOverwrite && last.tryCoalesce(write)) return last.result;
  return new QueuedOverwrite(queue, update, write).result;
}

class QueuedOverwrite implements QueuedUpdate {
  readonly name: string;
  readonly waitMs: number;
  readonly signal: AbortSignal | undefined;
  readonly result: Promise<Stored>;
  #write: Overwrite;
  #isWaiting = true;

  constructor(queue: UpdateQueue, update: Update, write: Overwrite) {
    const { name, waitMs, signal } = update.queueEntry();
    this.name = name;
    this.waitMs = waitMs;
    this.signal = signal;
    this.#write = write;
    const start = (): Promise<Stored> => {
      this.#isWaiting = false;
      return update.overwrite(this.#write.value, this.#write.options);
    };
    this.result = queue.run(this, start).finally(() => {
      // The wait may have timed out or been aborted before `start` ran.
      this.#isWaiting = false;
    });
  }

  /** Replaces the waiting write with `next`. Returns false if `next` must be queued separately. */
  tryCoalesce(next: Overwrite): boolean {
    const { session, options } = this.#write;
    if (!this.#isWaiting || session !== next.session) return false;
    if (sharedOptions.some((name) => options[name] !== next.options[name])) return false;
    this.#write = next;
    return true;
  }
}
