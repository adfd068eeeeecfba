/**
 * Decides whether a delayed write may still be applied. Its caller may have given up on it and
 * written the key again, and the write would then undo that later write.
 *
 * Ages are measured on monotonic clocks. A write is refused, and never dropped or backdated, because
 * its send time is only an estimate. A caller that is still waiting repeats it.
 */

import { type Failed, failed } from "../base/failure.ts";
import type { Millis } from "../base/ids.ts";
import { recentOperationsMax } from "../base/limits.ts";
import {
  isWrite,
  type KeyCommand,
  type ResultOf,
  type SendTime,
  type WriteCaller,
} from "../commands.ts";
import type { NodeContext } from "../node-context.ts";
import { isNewerThanAll, type Operation } from "../versions/operations.ts";

/** A forwarding node can give up on a silent owner after 800 ms, and a client after 1,600 ms. */
export const silentOwnerMs = 750;
const silentNodeMs = 1_500;
/** Under last-write-wins, a put is late after this time. */
export const lwwAgeMsMax = 50;
const never = Number.POSITIVE_INFINITY;

interface DelayLimits {
  /** Above this delay, a write is refused if the key was written since it was sent. */
  readonly checkMs: Millis;
  /** Above this delay, a write that is not deduplicated is refused whatever the key's state. */
  readonly refuseMs: Millis;
}

const delayLimits: Record<WriteCaller, DelayLimits> = {
  // A call can be aborted at any time.
  first: { checkMs: 50, refuseMs: silentOwnerMs },
  repeat: { checkMs: silentOwnerMs, refuseMs: silentNodeMs },
  waiting: { checkMs: silentOwnerMs, refuseMs: never },
  unknown: { checkMs: -1, refuseMs: never },
};

interface OrdinaryWrite {
  readonly operation: Operation;
  readonly sent: SendTime;
  readonly isDeduplicated: boolean;
  readonly isLww: boolean;
  /** An earlier update of the same batch has changed the key. */
  readonly followsWrite: boolean;
}

export type LateCheckDeps = Pick<NodeContext, "wallTime" | "resumedAt" | "clockSkewMs">;

/** Checks writes as of one instant, so that repeating a check gives the same answer. */
export class LateCheck {
  readonly now: Millis;
  readonly #deps: LateCheckDeps;
  readonly #resumedAt: Millis;
  /** Added to a monotonic time, gives the time of the slowest member's wall clock. */
  #slowestOffsetMs: Millis | undefined;

  constructor(deps: LateCheckDeps, now: Millis) {
    this.now = now;
    this.#deps = deps;
    this.#resumedAt = deps.resumedAt();
  }

  /** Whether a write must be refused, given a read of its key that does not include it. */
  refusesOrdinaryWrite(write: OrdinaryWrite, found: ResultOf<"found">): boolean {
    const { operation, sent } = write;
    return (
      this.isAbandoned(sent, write.isDeduplicated) ||
      (write.followsWrite && this.mayBeAbandoned(sent)) ||
      this.mayUndoWrite(operation, sent, found) ||
      (write.isLww && this.#mayRepeatEvictedWrite(operation, sent, found))
    );
  }

  /** Whether a write must be refused, given the timestamp of its key's latest write. */
  refusesConsistentWrite(sent: SendTime, writtenAt: Millis): boolean {
    const mayUndo = this.mayBeAbandoned(sent) && this.#mayFollow(writtenAt, sent);
    return mayUndo || this.isAbandoned(sent, false);
  }

  /** The time that the write spent in the network or in a paused node, but not in a key's queue. */
  delayMs({ at, arrivedAt }: SendTime): Millis {
    return Math.max(arrivedAt, this.#resumedAt) - at;
  }

  /** Whether the write must be refused whatever the key's state. */
  isAbandoned(sent: SendTime, isDeduplicated: boolean): boolean {
    if (sent.caller === "unknown") return false;
    if (this.now > sent.deadlineAt) return true;
    return !isDeduplicated && this.delayMs(sent) > delayLimits[sent.caller].refuseMs;
  }

  /** Whether the write must be refused if the key was written since it was sent. */
  mayBeAbandoned(sent: SendTime): boolean {
    if (sent.caller === "waiting" && sent.isAwaited) return false;
    return this.delayMs(sent) > delayLimits[sent.caller].checkMs;
  }

  /** Whether a write with this timestamp, by any member's wall clock, may follow the send time. */
  #mayFollow(writtenAt: Millis, sent: SendTime): boolean {
    this.#slowestOffsetMs ??= this.#deps.wallTime(0) - this.#deps.clockSkewMs();
    return writtenAt >= Math.floor(sent.at + this.#slowestOffsetMs);
  }

  /** Whether the caller may have given up on the write, and the key was written since it was sent. */
  mayUndoWrite(operation: Operation, sent: SendTime, found: ResultOf<"found">): boolean {
    if (!this.mayBeAbandoned(sent)) return false;
    // A value and a tombstone's vector have the coordinator's time, and an ID has the client's.
    const { vector, operations } = found.context;
    const times = [...vector, ...found.written].map(({ time }) => time);
    const writtenAt = Math.max(operations[0]?.at ?? 0, ...times);
    return !isNewerThanAll(operation, operations) || this.#mayFollow(writtenAt, sent);
  }

  /** Whether another attempt may have succeeded, and later writes may have evicted its ID. */
  #mayRepeatEvictedWrite(operation: Operation, sent: SendTime, found: ResultOf<"found">): boolean {
    if (sent.isAwaited || this.now - sent.at <= lwwAgeMsMax) return false;
    const oldestRecent = found.context.operations[recentOperationsMax - 1];
    return oldestRecent !== undefined && !isNewerThanAll(operation, [oldestRecent]);
  }

  /**
   * Returns the command to forward. Its caller has had no reason to give up while this node was
   * running, so the time spent on other owners does not count as a delay.
   */
  withoutWait<C extends KeyCommand>(command: C): C {
    if (!isWrite(command) || command.sent?.isAwaited !== true) return command;
    const { sent } = command;
    const at = this.now - (sent.caller === "waiting" ? 0 : this.delayMs(sent));
    return { ...command, sent: { ...sent, at } };
  }

  refusal(sent: SendTime): Failed {
    const problem = `the write was delayed by up to ${Math.round(this.now - sent.at)} ms`;
    const message = `${problem} and could undo a later write of the key; retry`;
    return failed("NOT_READY", message, { retry: "repeat" });
  }
}
