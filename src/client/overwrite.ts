/**
 * Queues a client's `set` and `delete` calls per key, so that they create no siblings among
 * themselves. Consecutive waiting calls are coalesced: only the last value is written, and all of
 * them share the result. A burst of calls on one key therefore costs two writes, or three if
 * the first waiting call is a delete.
 *
 * Writes to a consistent bucket are not coalesced, because each needs a version of its own.
 */

import type { Condition } from "../core/updates/update.ts";
import type { SetOptions } from "./api.ts";
import { withoutVersion } from "./results.ts";
import type { KeyUpdate, Overwritten } from "./update.ts";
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
): Promise<Overwritten> {
  const last = queue.lastQueued(update.name);
  const coalesced = last instanceof QueuedOverwrite ? last.tryCoalesce(write) : undefined;
  if (coalesced !== undefined) return coalesced;
  const queued = new QueuedOverwrite(queue, update, write);
  return last === undefined ? queued.result : queued.resultOf(write, undefined);
}

class QueuedOverwrite implements QueuedUpdate {
  readonly name: string;
  readonly waitMs: number;
  readonly signal: AbortSignal | undefined;
  readonly result: Promise<Overwritten>;
  readonly #startsWithDelete: boolean;
  #write: Overwrite;
  #isWaiting = true;

  constructor(queue: UpdateQueue, update: KeyUpdate, write: Overwrite) {
    const { name, waitMs, signal } = update.queueEntry();
    this.name = name;
    this.waitMs = waitMs;
    this.signal = signal;
    this.#write = write;
    this.#startsWithDelete = write.value === undefined;
    const start = (): Promise<Overwritten> => {
      this.#isWaiting = false;
      return update.overwrite(this.#write.value, this.#write.options, this.#write.condition);
    };
    this.result = queue.run(this, start).finally(() => {
      // The wait may have timed out or been aborted before `start` ran.
      this.#isWaiting = false;
    });
  }

  /**
   * `previous` is the write that `write` replaced, which decides whether a deleted key existed.
   *
   * With a stale ring, writes to a consistent bucket may have been coalesced.
   */
  async resultOf(write: Overwrite, previous: Overwrite | undefined): Promise<Overwritten> {
    const { existed, ...shared } = await this.result;
    const stored = write === this.#write ? shared : withoutVersion(shared);
    if (write.value !== undefined) return stored;
    return { ...stored, existed: previous ? previous.value !== undefined : existed === true };
  }

  /** Replaces the waiting write with `next`. Returns undefined if `next` must be queued separately. */
  tryCoalesce(next: Overwrite): Promise<Overwritten> | undefined {
    const previous = this.#write;
    const { session, options, condition } = previous;
    if (!this.#isWaiting || session !== next.session) return undefined;
    if (next.isConsistent || (condition ?? next.condition) !== undefined) return undefined;
    if (sharedOptions.some((name) => options[name] !== next.options[name])) return undefined;
    // The reply to a set does not say whether the key existed, which the first delete must report.
    if (this.#startsWithDelete && next.value !== undefined) return undefined;
    this.#write = next;
    return this.resultOf(next, previous);
  }
}
