/**
 * Estimates how long ago a write was sent. A request can wait in the network, or in the socket of a
 * paused node, until its caller has given up and written the key again. Its deadline is relative,
 * so it does not show this.
 *
 * An estimate that is too high costs a read and at most a retry (core/requests/late-put.ts), so a
 * client with a wrong clock can still write. `now` is on the `performance.now()` clock.
 */

import {
  clearInterval,
  performance,
  setInterval,
} from "../../../native-free-engine/base/real-timers.ts";
import type { Millis } from "../../core/base/ids.ts";
import type { PutCommand, SendTime } from "../../core/commands.ts";
import type { Operation } from "../../core/versions/operations.ts";

const pauseCheckIntervalMs = 250;
/** After a pause, requests that arrive within this time may have been queued during the pause. */
const backlogMs = 250;
/** The same for a request on a closed connection, which is much more likely to have been queued. */
const closedBacklogMs = 2_000;

/** Detects that this process did not run, for example after SIGSTOP or a VM migration. */
export class PauseDetector {
  readonly #timer = setInterval(() => this.#check(performance.now()), pauseCheckIntervalMs).unref();
  #checkedAt = performance.now();
  #resumedAt = Number.NEGATIVE_INFINITY;
  #pauseMs = 0;
  /** The start of the latest series of pauses that were at most `closedBacklogMs` apart. */
  #pausedAt = 0;

  /** Returns how long a request that is read now may have waited because of a pause. */
  backlogAgeMs(now: Millis): Millis {
    this.#check(now);
    const sinceResumeMs = now - this.#resumedAt;
    return sinceResumeMs <= backlogMs ? this.#pauseMs + sinceResumeMs : 0;
  }

  /**
   * Returns the send time of a write whose caller has closed its side of the connection. If the
   * write may have waited because of a pause, the caller counts as having given up. Otherwise the
   * result is undefined: some callers half-close after each request and still read the response.
   */
  abandonedSendTime(now: Millis, wallTime: Millis): SendTime | undefined {
    this.#check(now);
    if (now - this.#resumedAt > closedBacklogMs) return undefined;
    const at = wallTime - (now - this.#pausedAt);
    return { at, deadlineAt: at, isAwaited: false };
  }

  stop(): void {
    clearInterval(this.#timer);
  }

  #check(now: Millis): void {
    const gapMs = now - this.#checkedAt;
    if (gapMs > 2 * pauseCheckIntervalMs) {
      // The backlog of the previous pause may still be unread.
      const hasBacklog = this.#checkedAt - this.#resumedAt <= backlogMs;
      this.#pauseMs = hasBacklog ? Math.max(this.#pauseMs, gapMs) : gapMs;
      if (this.#checkedAt - this.#resumedAt > closedBacklogMs) this.#pausedAt = this.#checkedAt;
      this.#resumedAt = now;
    }
    this.#checkedAt = now;
  }
}

/** An offset that lasts this long is a difference between the clocks, not a delay. */
const offsetWindowMs = 2_000;
const refusalsMax = 1_024;

/**
 * Estimates the age of the writes on one connection from the start times in their operation IDs.
 * The lowest recent offset between start and arrival stands for a write without delay.
 */
export class WriteAgeEstimator {
  readonly #pauses: PauseDetector;
  readonly #connectedAt: Millis;
  #baseOffsetMs: Millis;
  #windowOffsetMs = Number.POSITIVE_INFINITY;
  #windowEndsAt = Number.POSITIVE_INFINITY;
  /** When each recently refused operation was refused, oldest first. */
  readonly #refusedAt = new Map<string, Millis>();

  /** Until it knows better, the estimator assumes that the client's clock shows `wallTime`. */
  constructor(pauses: PauseDetector, now: Millis, wallTime: Millis) {
    this.#pauses = pauses;
    this.#connectedAt = now;
    this.#baseOffsetMs = now - wallTime;
  }

  sendTimeOf(put: PutCommand, now: Millis, wallTime: Millis): SendTime {
    const { operation, deadlineMs } = put;
    const offsetMs = now - operation.at;
    const refusedAt = this.#refusedAt.size === 0 ? undefined : this.#refusedAt.get(idOf(operation));
    if (refusedAt !== undefined && now - refusedAt <= deadlineMs) {
      // A client repeats an operation on a connection only after the reply, so it is still waiting.
      this.#baseOffsetMs = offsetMs;
      return sendTimeAt(put, wallTime, true);
    }
    this.#recordOffset(offsetMs, now);
    const ageMs = Math.max(offsetMs - this.#baseOffsetMs, this.#pauses.backlogAgeMs(now));
    return sendTimeAt(put, wallTime - Math.min(ageMs, now - this.#connectedAt), false);
  }

  /** Records the time that the client reported when it connected. Clients before 0.3.0 do not. */
  setClientClock(clientTime: Millis, now: Millis): void {
    this.#baseOffsetMs = now - clientTime;
    this.#recordOffset(this.#baseOffsetMs, now);
  }

  /** Records that the node asked the client to retry the operation. */
  recordRefusal(operation: Operation, now: Millis): void {
    this.#refusedAt.set(idOf(operation), now);
    if (this.#refusedAt.size > refusalsMax)
      this.#refusedAt.delete(this.#refusedAt.keys().next().value!);
  }

  #recordOffset(offsetMs: Millis, now: Millis): void {
    if (now >= this.#windowEndsAt) {
      this.#baseOffsetMs = this.#windowOffsetMs;
      this.#windowOffsetMs = Number.POSITIVE_INFINITY;
    }
    if (this.#windowOffsetMs === Number.POSITIVE_INFINITY)
      this.#windowEndsAt = now + offsetWindowMs;
    this.#windowOffsetMs = Math.min(this.#windowOffsetMs, offsetMs);
    this.#baseOffsetMs = Math.min(this.#baseOffsetMs, offsetMs);
  }
}

export function sendTimeAt({ deadlineMs }: PutCommand, at: Millis, isAwaited: boolean): SendTime {
  return { at, deadlineAt: at + deadlineMs, isAwaited };
}

function idOf({ at, nonce }: Operation): string {
  return `${at} ${nonce}`;
}
