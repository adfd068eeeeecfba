/**
 * Keeps the order of a Redis connection's pipelined writes without a round trip for each.
 *
 * The connection sends writes of several keys with one leader as a write group. The leader starts all
 * of these writes, or refuses all of them:
 *
 * 1. It waits until every member has arrived, and then adds all to their keys' queues. Groups therefore
 *    have the same order in every queue, and cannot deadlock.
 * 2. A batch that has evaluated a member keeps its key until all members are evaluated. Then each writes.
 *
 * Example: `SET job:7 x` needs a majority read, and `LPUSH queue 7` does not. The push waits for that
 * read. A consumer that pops the ID then queues behind the write of `job:7`. If `job:7` is locked or
 * reserved, or its write is late, both writes are refused, and the connection sends them one by one.
 *
 * A group is not a transaction. Each key is replicated separately, so a failed leader can lose some writes.
 */
import { type Failed, failed } from "../../model/base/failure.ts";
import type { Millis } from "../../model/base/ids.ts";
import type { Steps } from "../../model/updates/evaluator.ts";
import { writeGroupOf, writeGroupSizeOf } from "../../model/updates/redis-update.ts";
import type { OwnerCommand, Result } from "../../protocol/commands.ts";
import type { KeyTask } from "../requests/key-queues.ts";

export interface WriteGroupsDeps {
  /** Adds a task to its key's queue. */
  enqueue(task: KeyTask): void;
  /** Requests a call of `advance` at the end of this event-loop turn. */
  scheduleFlush(): void;
}

/** A group is refused unless it has started after this time, because it delays other requests. */
export const startWithinMs = 500;
/** A member that arrives this long after its group was refused is refused without a wait. */
const refusedGroupMs = 2_000;

export class WriteGroups {
  readonly #deps: WriteGroupsDeps;
  /** The groups that have not started, by ID. */
  readonly #groups = new Map<number, WriteGroup>();
  /** Groups that have started or were refused since the last `advance`. */
  #decided: WriteGroup[] = [];

  constructor(deps: WriteGroupsDeps) {
    this.#deps = deps;
  }

  /** Returns false if the task belongs to no group. */
  add(task: KeyTask): boolean {
    const id = writeGroupOf(task.command);
    if (id === undefined) return false;
    const group = this.#groups.getOrInsertComputed(
      id,
      () => new WriteGroup(id, (one) => this.#onDecided(one)),
    );
    const size = writeGroupSizeOf(id);
    group.members.push(new Member(task, group));
    // An owner that refused a member may get it again.
    if (group.members.length > size) group.decide("refused");
    if (group.state === "refused") this.#onDecided(group);
    else if (group.members.length === size)
      for (const one of group.members) this.#deps.enqueue(one);
    return true;
  }

  /**
   * Call with an evaluated batch. Returns false if it has no member of a waiting group. Otherwise
   * calls `resume` once those groups have started or were refused. A refused task is answered by then.
   */
  hold(tasks: readonly KeyTask[], steps: Steps, resume: (now: Millis) => void): boolean {
    let waitingCount = 0;
    const onDecided = (now: Millis): void => {
      if (--waitingCount === 0) resume(now);
    };
    for (const [index, task] of tasks.entries()) {
      const step = steps[index];
      if (!(task instanceof Member) || task.group.state === "started") continue;
      // The task stays in the queue, behind the batch.
      if (step === undefined) continue;
      waitingCount += 1;
      task.onEvaluated(step, onDecided);
    }
    return waitingCount > 0;
  }

  /** Answers the members of refused groups, and resumes the batches that waited for a decision. */
  advance(now: Millis): void {
    while (this.#decided.length > 0) {
      const decided = this.#decided.splice(0);
      for (const { state, members } of decided)
        if (state === "refused") for (const member of members) member.refuse(now);
      for (const { waiters } of decided) for (const waiter of waiters.splice(0)) waiter(now);
    }
  }

  tick(now: Millis): void {
    for (const [id, group] of this.#groups) {
      group.seenAt ??= now;
      const ageMs = now - group.seenAt;
      if (ageMs >= startWithinMs || group.members.some(({ isAnswered }) => isAnswered))
        group.decide("refused");
      if (ageMs >= startWithinMs + refusedGroupMs) this.#groups.delete(id);
    }
  }

  #onDecided(group: WriteGroup): void {
    if (group.state === "started") this.#groups.delete(group.id);
    if (this.#decided.push(group) === 1) this.#deps.scheduleFlush();
  }
}

class WriteGroup {
  readonly id: number;
  readonly members: Member[] = [];
  /** The callbacks of the batches that have evaluated a member. */
  readonly waiters: ((now: Millis) => void)[] = [];
  readonly notify: (group: WriteGroup) => void;
  state: "waiting" | "started" | "refused" = "waiting";
  /** The time of the first tick after the first member arrived. */
  seenAt: Millis | undefined;

  constructor(id: number, notify: (group: WriteGroup) => void) {
    this.id = id;
    this.notify = notify;
  }

  decide(state: "started" | "refused"): void {
    if (this.state !== "waiting") return;
    this.state = state;
    this.notify(this);
  }
}

/** Stands for a task in its key's queue, and refuses the group if the task cannot run with the others. */
class Member implements KeyTask {
  readonly group: WriteGroup;
  readonly #task: KeyTask;
  /** The task has a result from this leader, or has gone to another owner. */
  #hasLeft = false;
  #ownFailure: Failed | undefined;

  constructor(task: KeyTask, group: WriteGroup) {
    this.#task = task;
    this.group = group;
  }

  get command(): OwnerCommand {
    return this.#task.command;
  }

  get deadlineAt(): Millis {
    return this.#task.deadlineAt;
  }

  get isAnswered(): boolean {
    return this.#hasLeft || this.#task.isAnswered;
  }

  get mayBeApplied(): boolean {
    return this.#task.mayBeApplied;
  }

  set mayBeApplied(mayBeApplied: boolean) {
    this.#task.mayBeApplied = mayBeApplied;
  }

  get hasMetLock(): boolean {
    return this.#task.hasMetLock;
  }

  /** The transaction may need another key of the group, so the group must not wait for it. */
  set hasMetLock(hasMetLock: boolean) {
    this.#task.hasMetLock = hasMetLock;
    this.group.decide("refused");
  }

  refuseIfOutOfTime(now: Millis): void {
    if (this.group.state !== "waiting") return;
    this.#task.refuseIfOutOfTime?.(now);
    if (this.isAnswered) this.group.decide("refused");
  }

  finish(now: Millis, result: Result): void {
    if (this.#hasLeft) return;
    this.#hasLeft = true;
    this.group.decide("refused");
    this.#task.finish(now, result);
  }

  handOver(now: Millis, isForced: boolean): boolean {
    if (!this.#task.handOver(now, isForced)) return false;
    this.#hasLeft = true;
    this.group.decide("refused");
    return true;
  }

  onEvaluated(step: Steps[number], onDecided: (now: Millis) => void): void {
    const { command, group } = this;
    const { members, waiters } = group;
    waiters.push(onDecided);
    if (step.kind === "failed") this.#ownFailure = step;
    if (group.state === "refused") group.notify(group);
    else if (!isCompleteStep(command, step)) group.decide("refused");
    else if (waiters.length === members.length)
      group.decide(members.some(({ isAnswered }) => isAnswered) ? "refused" : "started");
  }

  refuse(now: Millis): void {
    if (!this.isAnswered) this.finish(now, this.#ownFailure ?? groupRefusal);
  }
}

/** False if the connection would send some of the commands again, after the group's other writes. */
export function isCompleteStep(command: OwnerCommand, step: Steps[number]): boolean {
  const update = command.kind === "update" ? command.update : undefined;
  const commandCount = update?.kind === "redis" ? update.transactions.length : 0;
  return step.kind === "step" && step.replies?.length === commandCount;
}

export const groupRefusal = failed(
  "NOT_READY",
  "another write of the pipeline was delayed or refused; retry",
  { retry: "repeat" },
);
