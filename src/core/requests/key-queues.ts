/** The queues in which a key's owner collects the requests that it applies together. */

import { overloaded } from "../../model/base/failure.ts";
import type { Millis } from "../../model/base/ids.ts";
import type { Key } from "../../model/base/key.ts";
import { KeyTable } from "../../model/base/key-table.ts";
import { retryMs } from "../../model/base/timeouts.ts";
import type { Dot } from "../../model/versions/versions.ts";
import { isResolve, type OwnerCommand, type Result } from "../../protocol/commands.ts";
import type { Trace } from "./trace.ts";
import type { BatchStep, WaitSample } from "./waits.ts";

/** A request in the queue of its key. */
export interface KeyTask {
  readonly command: OwnerCommand;
  readonly deadlineAt: Millis;
  /** Once true, the task is skipped, because its caller was told that it was not applied. */
  readonly isAnswered: boolean;
  /** Set before a write that includes the task is sent. */
  mayBeApplied: boolean;
  /** Set once the task has waited for a transaction. */
  hasMetLock: boolean;
  /** Set if the request is traced, and its key is consistent. */
  readonly trace?: Trace | undefined;
  /** Under overload, fails the task if too little time is left for its write. */
  refuseIfOutOfTime?(now: Millis): void;
  finish(now: Millis, result: Result): void;
  /**
   * Sends the task to a better owner that has not refused it, or with `isForced` to any better owner.
   * Returns false if there is none.
   */
  handOver(now: Millis, isForced: boolean): boolean;
}

export interface KeyQueue {
  readonly key: Key;
  tasks: KeyTask[];
  /** The running batch and its current step, which only `sampleWaits` reads. */
  batch: { readonly tasks: readonly KeyTask[] } | undefined;
  step: BatchStep;
  /** The write for which a leader awaits a majority. */
  uncommitted: UncommittedWrite | undefined;
  /** The leader's latest batch found a read lock, so a read anywhere in the queue can run. */
  hasReadLock: boolean;
}

interface UncommittedWrite {
  readonly stamp: Dot;
  waiters: ((isCommitted: boolean) => void)[] | undefined;
}

export class KeyQueues {
  readonly #queues = new KeyTable<KeyQueue>();

  /** Returns the key's queue if it was idle. The caller then serves it until `release` succeeds. */
  add(task: KeyTask): KeyQueue | undefined {
    const { key } = task.command;
    const known = this.#queues.get(key);
    known?.tasks.push(task);
    return known === undefined ? this.create(key, [task]) : undefined;
  }

  /** The key must have no queue. */
  create(key: Key, tasks: KeyTask[] = []): KeyQueue {
    const queue: KeyQueue = {
      key,
      tasks,
      batch: undefined,
      step: "queue",
      uncommitted: undefined,
      hasReadLock: false,
    };
    this.#queues.set(key, queue);
    return queue;
  }

  find(key: Key): KeyQueue | undefined {
    return this.#queues.get(key);
  }

  /** The tasks behind a running batch wait in a queue, unless a transaction or an election blocks the key. */
  sampleWaits(sample: WaitSample): void {
    for (const { tasks, batch, step } of this.#queues.values()) {
      const running = typeof step === "string" ? sample.here(step) : step.waitsIn(sample);
      const queued = step === "election" ? running : sample.here("queue");
      for (const { command, isAnswered } of batch?.tasks ?? [])
        if (!isAnswered) sample.set(command, running);
      for (const { command, isAnswered, hasMetLock } of tasks)
        if (!isAnswered) sample.set(command, hasMetLock ? sample.here("lock") : queued);
    }
  }

  /** Removes the queue and returns true, unless a task is waiting in it. */
  release(queue: KeyQueue): boolean {
    if (queue.tasks.length > 0) queue.tasks = queue.tasks.filter(({ isAnswered }) => !isAnswered);
    if (queue.tasks.length > 0) return false;
    return this.#queues.delete(queue.key);
  }
}

/** Reports the outcome of the queue's uncommitted write to those that wait for it. */
export function endWrite(queue: KeyQueue, isCommitted: boolean): void {
  const waiters = queue.uncommitted?.waiters;
  queue.uncommitted = undefined;
  if (waiters !== undefined) for (const done of waiters) done(isCommitted);
}

/**
 * Call before a batch, on a node that is not the key's first owner. Another leader passes a busy key
 * from one lock to the next, so a deposed one keeps no task that waits for a lock.
 */
export function handOverTasks(now: Millis, queue: KeyQueue, isDeposed = false): void {
  // A task that is handed over can fail at once, and its caller can add another.
  const kept = queue.tasks
    .splice(0)
    .filter((task) => !task.isAnswered && !task.handOver(now, isDeposed && task.hasMetLock));
  queue.tasks = [...kept, ...queue.tasks];
}

/**
 * Returns to the head of the queue the tasks that a batch has left because of its limit on work. Refuses
 * those that have used half of their time. They could time out during their write, with an unknown outcome.
 */
export function deferTasks(now: Millis, queue: KeyQueue, tasks: readonly KeyTask[]): void {
  const problem = `the key has ${tasks.length + queue.tasks.length} waiting requests, and cannot serve this one in time`;
  const refusal = overloaded(`${problem}; retry later, or send fewer at a time`, retryMs);
  const isLate = ({ command, deadlineAt, mayBeApplied }: KeyTask): boolean =>
    deadlineAt - now < command.deadlineMs / 2 && !mayBeApplied && !isResolve(command);
  queue.tasks = [...tasks.filter((task) => !isLate(task)), ...queue.tasks];
  for (const task of tasks.filter(isLate)) task.finish(now, refusal);
}

/** Returns undefined if no task is traced. */
export function tracesOf(tasks: readonly KeyTask[]): Trace[] | undefined {
  let traces: Trace[] | undefined;
  for (const { trace } of tasks) if (trace !== undefined) traces = [...(traces ?? []), trace];
  return traces;
}

export function latestDeadlineOf(tasks: readonly KeyTask[]): Millis {
  return tasks.reduce((latest, { deadlineAt }) => Math.max(latest, deadlineAt), 0);
}
