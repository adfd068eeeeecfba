/**
 * Passes the admitted commands of consistent buckets to the executor (executor/executor.ts), while this node
 * has been the only member since it started. The commands of one event-loop turn go together, and those of one
 * key form a batch with one write. Once the node has had another member, commands go to the key's leader.
 */

import type { Millis } from "../../model/base/ids.ts";
import type { Key } from "../../model/base/key.ts";
import { KeyTable } from "../../model/base/key-table.ts";
import { isSoleMember, type RingState } from "../../model/ring/ring-state.ts";
import { writeGroupOf, writeGroupSizeOf } from "../../model/updates/redis-update.ts";
import type { AtomicCommand, OwnerCommand, Result } from "../../protocol/commands.ts";
import type {
  Execution,
  ExecutionOf,
  ExecutorEffect,
  ExecutorTask,
  ExecutorView,
  KeyExecution,
} from "../base/execution.ts";
import type { NodeContext } from "../node-context.ts";
import type { WaitSample } from "../requests/waits.ts";
import { batchUpdateOf } from "./register.ts";
import { bucketDropped, noticeResult } from "./results.ts";
import { groupRefusal, startWithinMs } from "./write-groups.ts";

export interface ExecutionsDeps extends NodeContext {
  readonly executor: ExecutorView | undefined;
  emit(effect: ExecutorEffect): void;
  /** Requests a call of `flush` at the end of this event-loop turn. */
  scheduleFlush(): void;
}

interface PendingTask {
  readonly execution: Execution;
  /** Runs the task without the executor. */
  readonly fallBack: (now: Millis) => void;
}

export class Executions {
  #isActive: boolean;
  readonly #deps: ExecutionsDeps;
  readonly #pending = new Map<ExecutorTask, PendingTask>();
  /** The executions of this turn, in order. */
  #queued: Execution[] = [];
  /** The batches of this turn that can take further tasks. */
  #openBatches = new KeyTable<KeyExecution>();
  /** The write groups of which some members have not arrived, by ID. */
  readonly #groups = new Map<number, { readonly group: KeyExecution; readonly since: Millis }>();

  constructor(deps: ExecutionsDeps) {
    this.#deps = deps;
    this.#isActive = deps.executor !== undefined && isSoleMember(deps.ring().state, deps.self);
  }

  /** While true, no leader may be elected, because it would write beside the executor. */
  get isActive(): boolean {
    return this.#isActive;
  }

  /** Call before a ring is saved. See `Executor.end`. */
  onSavingRing(state: RingState): void {
    if (!this.#isActive || isSoleMember(state, this.#deps.self)) return;
    this.#isActive = false;
    this.#deps.emit({ kind: "end-executor" });
  }

  /** Calls `fallBack` instead of finishing the task if the executor ends before it has run the task. */
  submit(task: ExecutorTask<OwnerCommand>, fallBack: PendingTask["fallBack"]): void {
    const groupId = writeGroupOf(task.command);
    const execution = groupId === undefined ? this.#batchFor(task) : this.#groupOf(groupId);
    execution.tasks.push(task);
    this.#pending.set(task, { execution, fallBack });
    if (groupId === undefined || execution.tasks.length < writeGroupSizeOf(groupId)) return;
    this.#groups.delete(groupId);
    if (hasDistinctKeysOfOneBucket(execution)) this.#enqueueInOrder(execution);
    else this.#refuseGroup(this.#deps.loop.now, execution);
  }

  /** Like `submit`. */
  submitTransaction(task: ExecutorTask<AtomicCommand>, fallBack: PendingTask["fallBack"]): void {
    const execution = this.#newExecution<"transaction", AtomicCommand>("transaction", [task]);
    this.#pending.set(task, { execution, fallBack });
    this.#enqueueInOrder(execution);
  }

  flush(now: Millis): void {
    if (this.#queued.length === 0) return;
    const executions = this.#queued;
    this.#queued = [];
    this.#closeBatches();
    for (const { tasks } of executions) for (const task of tasks) task.refuseIfOutOfTime?.(now);
    this.#deps.emit({ kind: "execute", executions });
  }

  /** `result` is undefined if the executor does not serve the task's bucket, and has not applied the task. */
  onExecuted(now: Millis, task: ExecutorTask, result: Result | undefined): void {
    const pending = this.#pending.get(task);
    this.#pending.delete(task);
    if (pending === undefined || task.isAnswered) return;
    const { command } = task;
    if (result !== undefined && command.kind !== "atomic")
      noticeResult(this.#deps.effects, command, result);
    if (result !== undefined) task.finish(now, result);
    else if (this.#isActive) task.finish(now, bucketDropped(command.key.bucket));
    else if (pending.execution.kind === "group") task.finish(now, groupRefusal);
    else pending.fallBack(now);
  }

  /** Call with a record that the store has just read. The engine shows a write before its sync. */
  whenCommitted(key: Key, done: (isCommitted: boolean) => void): void {
    const { executor, effects } = this.#deps;
    if (!executor!.mayBeUnsynced(key)) done(true);
    else effects.store({ kind: "await-commits" }, ({ kind }) => done(kind === "durable"));
  }

  tick(now: Millis): void {
    for (const task of this.#pending.keys()) if (task.isAnswered) this.#pending.delete(task);
    for (const [id, { group, since }] of this.#groups) {
      if (now - since < startWithinMs) continue;
      this.#groups.delete(id);
      this.#refuseGroup(now, group);
    }
  }

  sampleWaits(sample: WaitSample): void {
    for (const [{ command, isAnswered, mayBeApplied }, { execution }] of this.#pending)
      if (!isAnswered)
        sample.set(command, sample.here(mayBeApplied ? "replica" : execution.waitsFor));
  }

  /** The connection then sends the writes one by one. */
  #refuseGroup(now: Millis, { tasks }: KeyExecution): void {
    for (const task of tasks) this.onExecuted(now, task, groupRefusal);
  }

  #batchFor({ command }: ExecutorTask<OwnerCommand>): KeyExecution {
    const open = this.#openBatches.get(command.key);
    if (open !== undefined && isRedis(open.tasks[0]!.command) === isRedis(command)) return open;
    const batch = this.#newExecution<"batch", OwnerCommand>("batch", []);
    this.#openBatches.set(command.key, batch);
    this.#enqueue(batch);
    return batch;
  }

  #groupOf(id: number): KeyExecution {
    return this.#groups.getOrInsertComputed(id, () => {
      const group = this.#newExecution<"group", OwnerCommand>("group", []);
      return { group, since: this.#deps.loop.now };
    }).group;
  }

  #newExecution<Kind, C>(kind: Kind, tasks: ExecutorTask<C>[]): ExecutionOf<Kind, C> {
    return { kind, tasks, waitsFor: "queue", clocks: this.#deps };
  }

  /** No later task joins a batch that precedes the execution. */
  #enqueueInOrder(execution: Execution): void {
    this.#closeBatches();
    this.#enqueue(execution);
  }

  #enqueue(execution: Execution): void {
    if (this.#queued.push(execution) === 1) this.#deps.scheduleFlush();
  }

  #closeBatches(): void {
    if (!this.#openBatches.isEmpty) this.#openBatches = new KeyTable();
  }
}

function hasDistinctKeysOfOneBucket({ tasks }: KeyExecution): boolean {
  const keys = new KeyTable<true>();
  return tasks.every(({ command: { key } }) => {
    if (key.bucket !== tasks[0]!.command.key.bucket || keys.get(key)) return false;
    keys.set(key, true);
    return true;
  });
}

function isRedis(command: OwnerCommand): boolean {
  return batchUpdateOf(command)?.kind === "redis";
}
