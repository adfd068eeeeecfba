/**
 * Queues a client's `set` and `delete` calls per key, so that they create no siblings among
 * themselves. Consecutive waiting calls are coalesced: only the last value is written, and all of
 * them share the result. A burst of calls on one key therefore costs two writes.
 *
 * Writes to a consistent bucket are not coalesced, because each needs a version of its own.
 */

import { Context } from "../calls/context.ts";
import type { Condition } from "../core/updates/update.ts";
import type { SetOptions, Stored } from "./api.ts";
import type { KeyUpdate } from "./update.ts";
import type { QueuedUpdate, UpdateQueue } from "./update-queue.ts";

interface Overwrite {
  /** Undefined deletes the key. */
  readonly value: Uint8Array | undefined;
  readonly options: SetOptions;
  readonly condition: Condition | undefined;
  readonly isConsistent: boolean;
  /** The session that must record the write, if any. */
  readonly session: object | undefined;
}

/** Calls are coalesced only if these options are equal, so each gets the guarantees it asked for. */
const sharedOptions = ["r", "w", "strict", "trace", "timeoutMs", "signal"] as const;

export function queueOverwrite(
  queue: UpdateQueue,
  update: KeyUpdate,
  write: Overwrite,
): Promise<Stored> {
  const last = queue.lastQueued(update.name);
  if (last instanceof QueuedOverwrite && last.tryCoalesce(write)) return last.resultOf(write);
  const queued = new QueuedOverwrite(queue, update, write);
  return last === undefined ? queued.result : queued.resultOf(write);
}

class QueuedOverwrite implements QueuedUpdate {
  readonly name: string;
  readonly waitMs: number;
  readonly signal: AbortSignal | undefined;
  readonly result: Promise<Stored>;
  #write: Overwrite;
  #isWaiting = true;

  constructor(queue: UpdateQueue, update: KeyUpdate, write: Overwrite) {
    const { name, waitMs, signal } = update.queueEntry();
    this.name = name;
    this.waitMs = waitMs;
    this.signal = signal;
    this.#write = write;
    const start = (): Promise<Stored> => {
      this.#isWaiting = false;
      return update.overwrite(this.#write.value, this.#write.options, this.#write.condition);
    };
    this.result = queue.run(this, start).finally(() => {
      // The wait may have timed out or been aborted before `start` ran.
      this.#isWaiting = false;
    });
  }

  /**
   * With a stale ring, writes to a consistent bucket may have been coalesced. The version and the
   * context of the result must then not serve as a condition for the callers of the other values.
   */
  async resultOf(write: Overwrite): Promise<Stored> {
    const stored = await this.result;
    if (stored.version === undefined || write === this.#write) return stored;
    return { context: new Context(new Uint8Array(0)), acks: stored.acks };
  }

  /** Replaces the waiting write with `next`. Returns false if `next` must be queued separately. */
  tryCoalesce(next: Overwrite): boolean {
    const { session, options, condition } = this.#write;
    if (!this.#isWaiting || session !== next.session) return false;
    if (next.isConsistent || (condition ?? next.condition) !== undefined) return false;
    if (sharedOptions.some((name) => options[name] !== next.options[name])) return false;
    this.#write = next;
    return true;
  }
}
