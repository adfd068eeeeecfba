/**
 * A client's calls are divided into five lanes: ordinary reads, consistent reads, calls without a key,
 * ordinary writes and consistent writes. Each lane has its own queue and request windows. So writes
 * that wait for a disk delay no read, and a consistent bucket without a majority delays no ordinary
 * one.
 *
 * These lanes are unrelated to the lanes between nodes, and to the lane of a write ID.
 */
import type { Deadline } from "./deadline.ts";

/** The lane of listings and admin commands. */
export const keylessLane = 2;
export const laneCount = 5;

/** Lower lanes are served first. */
export function laneOf(isWrite: boolean, isConsistent: boolean): number {
  return (isWrite ? keylessLane + 1 : 0) + Number(isConsistent);
}

const outageCodes = new Set([
  "ABORTED",
  "CLOSED",
  "CONNECTION_LOST",
  "NO_ENDPOINT",
  "NOT_READY",
  "OVERLOADED",
  "QUORUM_UNAVAILABLE",
  "READ_TIMEOUT",
  "WRITE_TIMEOUT",
]);

/** Whether a failure, such as a false condition, still shows that the cluster serves requests. */
export function showsProgress({ code }: { readonly code: string }): boolean {
  return !outageCodes.has(code);
}

/** The share of a timeout that allows for a reply that is slower than the recent ones. */
const marginFraction = 0.1;

/** What the replies of one lane show about its progress. */
export class LaneProgress {
  /** When a node last served a request, on the call clock. */
  servedAt = Number.NEGATIVE_INFINITY;
  /**
   * When a transaction last committed more than half a timeout after it was called. That shows a burst
   * that is slow but still progressing.
   */
  lateCommitAt = Number.NEGATIVE_INFINITY;
  /** The highest latency of the current round trip and of the one before. */
  #latencyMs = 0;
  #previousLatencyMs = 0;
  #roundStartedAt = Number.POSITIVE_INFINITY;

  recordReply(time: number, latencyMs: number): void {
    this.servedAt = time;
    if (time - latencyMs >= this.#roundStartedAt) {
      this.#previousLatencyMs = this.#latencyMs;
      this.#latencyMs = 0;
      this.#roundStartedAt = time;
    } else this.#roundStartedAt = Math.min(this.#roundStartedAt, time);
    this.#latencyMs = Math.max(this.#latencyMs, latencyMs);
  }

  /** Whether a write that is sent now can expect its reply. Otherwise its outcome would be unknown. */
  hasTimeFor(deadline: Deadline, now: number): boolean {
    const remainingMs = deadline.remainingMs(now);
    if (!deadline.hasWaited) return remainingMs > 0;
    // One slow round trip, as during an election, says nothing about the next.
    const latencyMs = Math.min(this.#latencyMs, this.#previousLatencyMs);
    // A call that has hardly waited is always sent, so that the estimate can fall again.
    const fractionMax = deadline.isHard ? 1 - marginFraction : 0.5;
    const { timeoutMs } = deadline;
    return (
      remainingMs >= Math.min(fractionMax * timeoutMs, marginFraction * timeoutMs + 2 * latencyMs)
    );
  }
}
