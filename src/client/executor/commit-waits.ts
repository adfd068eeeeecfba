/**
 * Withholds the results of calls that an executor in this thread has run, until the writes that they have made
 * or read are durable. The results of one commit form a group, which is one running call of the client's queue.
 * So `close` waits for the group, and the process stays alive.
 *
 * Example: 64 callers each call `set` in one event-loop turn. The executor applies the writes at once, and
 * they share one commit. When its sync ends, the 64 promises resolve. If the disk stalls, they reject after
 * their timeouts, with `applied: "maybe"`.
 */

import { performance, queueMicrotask } from "../../../native-free-engine/base/real-timers.ts";
import { ClusterError, toError, withMessage } from "../../errors.ts";
import type { Failed } from "../../model/base/failure.ts";
import { deadlineMsDefault } from "../../model/base/limits.ts";
import type { Commit } from "../../protocol/local-calls.ts";
import { abortedError, type CallFailure } from "../dispatch/call.ts";
import type { CallLimits, CallQueue } from "../queue/call-queue.ts";
import type { QueuedCall } from "../queue/queued-call.ts";
import { AbortWatch } from "../timing/abort-watch.ts";
import type { CallClock } from "../timing/call-clock.ts";
import type { Deadline } from "../timing/deadline.ts";
import { keylessLane } from "../timing/lane.ts";

/** The options of a call, or a call that the queue has started, which already has a deadline. */
export type WaitLimits = Pick<CallLimits, "timeoutMs" | "signal"> & {
  readonly deadline?: Deadline | undefined;
};

export interface Wait<T> {
  readonly commit: Commit;
  readonly result: T;
  readonly limits: WaitLimits;
  readonly lane: number;
  /** The number of keys, which take room in the lane. */
  readonly count: number;
  /** The memory of the call, unless the queue already counts it. */
  readonly bytes: number;
  /** Runs the call again after a failed commit. Undefined if the call has written, and so fails too. */
  readonly rerun: (() => T | Promise<T>) | undefined;
}

interface Waiter {
  readonly wait: Wait<unknown>;
  readonly resolve: (result: unknown) => void;
  readonly reject: (error: unknown) => void;
  /** Undefined for the default timeout, which is that of the group. */
  readonly deadline: Deadline | undefined;
  readonly signal: AbortSignal | undefined;
  readonly group: Group;
  hasEnded: boolean;
}

interface Group {
  readonly commit: Commit;
  readonly call: QueuedCall;
  readonly waiters: Waiter[];
  pendingCount: number;
  /** When the first hard deadline ends, on the `performance.now()` clock. */
  dueAt: number;
}

export class CommitWaits {
  readonly #queue: CallQueue;
  readonly #explain: (failure: CallFailure) => string;
  readonly #groups = new Map<Commit, Group>();
  readonly #aborts = new AbortWatch<Waiter>((waiter) =>
    this.#reject(waiter, abortedError(waiter.signal, appliedOf(waiter))),
  );
  /** The commit of the client's latest write, until that commit ends. */
  #writeCommit: Commit | undefined;

  /** `explain` gives the message of a failure. */
  constructor(queue: CallQueue, clock: CallClock, explain: (failure: CallFailure) => string) {
    this.#queue = queue;
    this.#explain = explain;
    clock.onTick((now) => this.#checkTimeouts(now));
  }

  /** Whether the executor has applied a write of this client that is not durable yet. */
  get hasWrites(): boolean {
    return this.#writeCommit !== undefined;
  }

  /** Resolves with the result once the commit has succeeded. */
  add<T>(wait: Wait<T>): Promise<T> {
    const { commit, limits, lane } = wait;
    const known = this.#groups.get(commit);
    const group = known ?? this.#newGroup(commit, lane);
    const deadline = this.#queue.hardDeadlineOf(limits);
    if (deadline !== undefined)
      group.dueAt = Math.min(group.dueAt, performance.now() + deadline.remainingMs());
    if (wait.rerun === undefined) this.#writeCommit = commit;
    this.#queue.countExecuted(lane, wait.count, wait.bytes);
    const result = new Promise((resolve, reject) => {
      const { signal } = limits;
      const waiter: Waiter = { wait, resolve, reject, deadline, signal, group, hasEnded: false };
      group.waiters.push(waiter);
      group.pendingCount += 1;
      if (signal?.aborted) this.#reject(waiter, abortedError(signal, appliedOf(waiter)));
      else if (signal !== undefined) this.#aborts.add(signal, waiter);
    });
    if (known === undefined) commit.onEnd((failure) => this.#onCommitEnd(group, failure));
    return result as Promise<T>;
  }

  /** Resolves once the client's writes so far are durable, or have failed. */
  waitForWrites(limits: WaitLimits): Promise<void> | undefined {
    return this.#writeCommit && this.#addRead(this.#writeCommit, undefined, limits);
  }

  /** Settles as `work` does, unless the call times out, is aborted or is closed first. */
  waitFor<T>(work: Promise<T>, limits: WaitLimits): Promise<T> {
    const end: Commit = {
      onEnd(callback) {
        const onSettled = (): void => callback(undefined);
        work.then(onSettled, onSettled);
      },
    };
    return this.#addRead<T | Promise<T>>(end, work, limits) as Promise<T>;
  }

  /** Gives an error of the node the message that a failed request would have. */
  explained(error: ClusterError, reason?: Failed["reason"]): ClusterError {
    const { code, message, applied } = error;
    const timeoutMs = deadlineMsDefault;
    return withMessage(error, this.#explain({ code, message, applied, reason, timeoutMs }));
  }

  close(): void {
    for (const { waiters } of this.#groups.values())
      for (const waiter of waiters) this.#fail(waiter, "CLOSED", "the client was closed");
  }

  #addRead<T>(commit: Commit, result: T, limits: WaitLimits): Promise<T> {
    const rerun = (): T => result;
    return this.add({ commit, result, limits, lane: keylessLane, count: 0, bytes: 0, rerun });
  }

  #newGroup(commit: Commit, lane: number): Group {
    const call = this.#queue.track(lane);
    const group = { commit, call, waiters: [], pendingCount: 0, dueAt: Number.POSITIVE_INFINITY };
    this.#groups.set(commit, group);
    return group;
  }

  #onCommitEnd(group: Group, failure: Failed | undefined): void {
    if (this.#writeCommit === group.commit) this.#writeCommit = undefined;
    if (failure !== undefined) {
      // The executor is still undoing the writes of the commit.
      queueMicrotask(() => this.#failCommit(group, failure));
      return;
    }
    let lastLane: number | undefined;
    for (const waiter of group.waiters) {
      if (!this.#end(waiter)) continue;
      const { lane, result } = waiter.wait;
      if (lane !== lastLane) this.#queue.recordProgress(lane);
      lastLane = lane;
      waiter.resolve(result);
    }
  }

  #failCommit({ waiters }: Group, failure: Failed): void {
    let error: ClusterError | undefined;
    for (const waiter of waiters) {
      if (!this.#end(waiter)) continue;
      const { rerun } = waiter.wait;
      try {
        if (rerun !== undefined) waiter.resolve(rerun());
        else {
          error ??= this.explained(toError(failure), failure.reason);
          waiter.reject(error);
        }
      } catch (cause) {
        waiter.reject(cause);
      }
    }
  }

  #checkTimeouts(now: number): void {
    for (const group of this.#groups.values()) {
      const shared = group.call.deadline;
      // A commit can wait for earlier ones, as a request waits for those ahead of it.
      shared.restart(this.#queue.progressOf(group.call.lane).servedAt);
      if (now < group.dueAt && shared.remainingMs(now) > 0) continue;
      group.dueAt = Number.POSITIVE_INFINITY;
      for (const waiter of group.waiters) {
        if (waiter.hasEnded) continue;
        const remainingMs = (waiter.deadline ?? shared).remainingMs(now);
        const code = appliedOf(waiter) === "no" ? "READ_TIMEOUT" : "WRITE_TIMEOUT";
        if (remainingMs <= 0) this.#fail(waiter, code, "the disk did not answer in time");
        else if (waiter.deadline) group.dueAt = Math.min(group.dueAt, now + remainingMs);
      }
    }
  }

  #fail(waiter: Waiter, code: ClusterError["code"], message: string): void {
    if (waiter.hasEnded) return;
    const { timeoutMs } = waiter.deadline ?? waiter.group.call.deadline;
    const applied = appliedOf(waiter);
    const text = this.#explain({ code, message, applied, timeoutMs });
    this.#reject(waiter, new ClusterError(code, text, { applied }));
  }

  #reject(waiter: Waiter, error: ClusterError): void {
    if (this.#end(waiter)) waiter.reject(error);
  }

  /** Returns false if the waiter has already ended. A group ends with its last waiter. */
  #end(waiter: Waiter): boolean {
    if (waiter.hasEnded) return false;
    waiter.hasEnded = true;
    const { wait, signal, group } = waiter;
    if (signal !== undefined) this.#aborts.delete(signal, waiter);
    this.#queue.countExecuted(wait.lane, -wait.count, -wait.bytes);
    if (--group.pendingCount === 0) {
      this.#groups.delete(group.commit);
      this.#queue.succeed(group.call, undefined);
    }
    return true;
  }
}

function appliedOf({ wait }: Waiter): "no" | "maybe" {
  return wait.rerun === undefined ? "maybe" : "no";
}
