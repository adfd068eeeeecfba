/**
 * Applies updates in ordinary buckets. The owner reads the key with a quorum, applies all waiting
 * updates, and replicates one put. Two owners that do so at once, in a partition, create siblings.
 */

import { assert } from "../../../native-free-engine/base/assert.ts";
import { type Failed, failed } from "../base/failure.ts";
import { repliesLate } from "../base/health.ts";
import type { Millis, Partition } from "../base/ids.ts";
import { toMapKey } from "../base/key.ts";
import { deadlineMsMin } from "../base/limits.ts";
import type {
  CommandOf,
  PutCommand,
  Result,
  ResultCallback,
  ResultOf,
  StoredKey,
  UpdateCommand,
} from "../commands.ts";
import { failedReadPrefix } from "../quorum/set.ts";
import {
  handOverTasks,
  type KeyQueue,
  KeyQueues,
  type KeyTask,
  latestDeadlineOf,
} from "../requests/key-queues.ts";
import { LateCheck } from "../requests/late-writes.ts";
import { type CoordinatorDeps, requestDefaultsOf } from "../requests/pending-request.ts";
import { supports } from "../ring/features.ts";
import { isPnCounter } from "../updates/counter.ts";
import {
  baseOfIncrement,
  baseOfReset,
  replacedByAll,
  withExpiredResets,
} from "../updates/counter-base.ts";
import { CounterWriters } from "../updates/counter-writers.ts";
import { readDigestOf } from "../updates/read-digest.ts";
import { isStepOrRead } from "../updates/transaction-step.ts";
import {
  type Applied,
  applyUpdate,
  isDeduplicated,
  type KeyState,
  type UpdateContext,
} from "../updates/update.ts";
import { stampOf } from "../versions/ballots.ts";
import { isLaterWrite } from "../versions/last-write-wins.ts";
import {
  containsOperation,
  isNewerThanAll,
  joinOperations,
  type Operation,
} from "../versions/operations.ts";
import { type CounterBase, contextOf, noVersions, withExpiry } from "../versions/versions.ts";

export interface OrdinaryUpdatesDeps extends CoordinatorDeps {
  now(): Millis;
  /** Coordinates a get or a put on this node. */
  run(command: CommandOf<"get" | "put">, answer: ResultCallback): void;
}

type Found = ResultOf<"found">;

interface Batch {
  readonly queue: KeyQueue;
  readonly partition: Partition;
  readonly start: () => void;
  /** Empty until the read starts. */
  tasks: readonly KeyTask[];
  isCancelled: boolean;
}

/** The updates of one write, applied in order. */
interface Plan {
  readonly outcomes: readonly (Applied | Failed)[];
  /** Undefined if nothing must be written. */
  readonly state: KeyState | undefined;
  /** The IDs of the deduplicated updates, which the key must remember. */
  readonly operations: readonly Operation[];
  /** True if the values are those that were read. */
  readonly keepsValues: boolean;
  /** False after a set or a delete, and under last-write-wins. */
  readonly keepsExpired: boolean;
  /** False if every update was a duplicate or had no effect. */
  readonly hasChanged: boolean;
  readonly counterBase: CounterBase | undefined;
}

export class OrdinaryUpdates {
  readonly #deps: OrdinaryUpdatesDeps;
  readonly #queues = new KeyQueues();
  /** The batches that this node began as first owner, and that wait for a handover or their read. */
  readonly #unwritten = new Set<Batch>();
  readonly #counterWriters: CounterWriters;

  constructor(deps: OrdinaryUpdatesDeps) {
    this.#deps = deps;
    this.#counterWriters = new CounterWriters(deps.self, deps.started);
  }

  submit(task: KeyTask): void {
    const { command } = task;
    if (command.kind === "get") {
      const read = { ...command, deadlineMs: this.#remainingMs([task]) };
      this.#deps.run(read, (result) => task.finish(this.#deps.now(), result));
      return;
    }
    const queue = this.#queues.add(task);
    if (queue !== undefined) this.#startBatch(queue);
  }

  /** A slow node may get no reply before the deadline, so it passes on the updates it has not written. */
  tick(now: Millis): void {
    const { self, health, probes, handovers } = this.#deps;
    if (!repliesLate(health, self, "memory")) return;
    // Cancel the reads last, or the waiting batches would ask for another handover.
    for (const batch of [...this.#unwritten].sort((a, b) => a.tasks.length - b.tasks.length)) {
      const { queue, partition } = batch;
      if (probes.firstOwnerOf(partition) === self || !this.#unwritten.delete(batch)) continue;
      batch.isCancelled = true;
      queue.tasks = [...batch.tasks, ...queue.tasks];
      handovers.cancelBatch(now, partition, batch.start);
      this.#startBatch(queue);
    }
  }

  #startBatch(queue: KeyQueue): void {
    const { self, ring, now, probes, handovers } = this.#deps;
    const partition = ring().partitionOf(queue.key);
    const isFirst = probes.firstOwnerOf(partition) === self;
    if (!isFirst) handOverTasks(now(), queue);
    if (this.#queues.release(queue)) return;
    const start = (): void => this.#read(batch);
    const batch: Batch = { queue, partition, start, tasks: [], isCancelled: false };
    if (isFirst) this.#unwritten.add(batch);
    handovers.startBatch(now(), partition, start);
  }

  #read(batch: Batch): void {
    const { queue, partition } = batch;
    if (this.#queues.release(queue)) {
      this.#unwritten.delete(batch);
      this.#deps.handovers.onBatchEnded(this.#deps.now(), partition);
      return;
    }
    // Later tasks wait for the next read, so that each sees the writes from before it began.
    const taken = takeTasksWithSameQuorums(queue);
    batch.tasks = taken;
    const { key, r, strict } = updateOf(taken[0]!);
    const deadlineMs = this.#remainingMs(taken);
    this.#deps.run(
      { kind: "get", key, r, strict, deadlineMs, trace: false, wantsStored: true },
      (result) => {
        if (batch.isCancelled) return;
        this.#unwritten.delete(batch);
        const tasks = taken.filter(({ isAnswered }) => !isAnswered);
        if (result.kind === "found") this.#write(queue, tasks, result);
        else {
          assert(result.kind === "failed", "a get has no other result");
          const failure = { ...result, message: failedReadPrefix + result.message };
          this.#finish(queue, tasks, () => failure);
        }
      },
    );
  }

  #write(queue: KeyQueue, tasks: readonly KeyTask[], found: Found): void {
    const plan = this.#plan(queue, tasks, found);
    const finish = (stored: Result): void =>
      this.#finish(queue, tasks, (index) => {
        const outcome = plan.outcomes[index]!;
        if (outcome.kind === "failed") return outcome;
        if (stored.kind !== "stored") return stored;
        const { context, fastest, acks, trace } = stored;
        const degraded = found.degraded || undefined;
        return { kind: "stored", context, fastest, acks, degraded, count: outcome.count, trace };
      });
    if (plan.state === undefined) {
      const { context, fastest } = found;
      finish({ kind: "stored", context, fastest, acks: 0, trace: undefined });
      return;
    }
    tasks.forEach((task, index) => {
      task.mayBeApplied = plan.outcomes[index]!.kind === "applied";
    });
    const { ring, run, wallTime, now } = this.#deps;
    const put = this.#putFor(tasks, found, plan, plan.state);
    if (plan.keepsValues && put.value !== undefined && supports(ring().state, "expiryChanges"))
      run(keepingDots(put, found.stored!, plan, wallTime(now())), (result) =>
        finish(result.kind === "stored" ? { ...result, context: found.context } : result),
      );
    else if (plan.keepsExpired && put.value && supports(ring().state, "expiryChanges"))
      run(keepingExpired(put, found.stored!), finish);
    else run(put, finish);
  }

  #plan({ key }: KeyQueue, tasks: readonly KeyTask[], found: Found): Plan {
    const { wallTime, now, replicaState } = this.#deps;
    const { ttlMs, resolver } = requestDefaultsOf(this.#deps, key.bucket);
    const ring = this.#deps.ring();
    const partition = ring.partitionOf(key);
    const isOwner =
      ring.owners(partition).includes(ring.self) && replicaState.of(partition) !== "rebuilding";
    const context: UpdateContext = {
      now: wallTime(now()),
      bucketTtlMs: ttlMs,
      version: () => undefined,
      digest: () => {
        digest ??= readDigestOf(found);
        return state === read ? digest : undefined;
      },
      add: (values, by) =>
        this.#counterWriters.add(toMapKey(key), isOwner, values, by, replacedByAll(siblings)),
    };
    const check = new LateCheck(this.#deps, now());
    const isLww = resolver === "lww";
    const read = stateOf(found, isLww);
    let state = read;
    let siblings = withExpiredResets(found.stored!.visible, found.stored!.versions.siblings);
    let digest: string | undefined;
    let mustWrite = false;
    let keepsValues = true;
    let keepsExpired = !isLww;
    const operations: Operation[] = [];
    const outcomes = tasks.map(updateOf).map((command): Applied | Failed => {
      const { update, operation, sent } = command;
      assert(update.kind !== "redis" && !isStepOrRead(update), "the bucket is ordinary");
      const isRemembered = isDeduplicated(update);
      const known = [found.context.operations, operations];
      if (isRemembered && known.some((ids) => containsOperation(ids, operation))) {
        if (sent && check.verdict(sent, { kind: "duplicate" }) === "refuse")
          return check.refusal(sent);
        // The earlier attempt may be on fewer than w replicas.
        mustWrite = true;
        return { kind: "applied", state, count: 1 };
      }
      const write = { operation, isDeduplicated: isRemembered, isLww, followsWrite: mustWrite };
      if (sent && check.verdict(sent, { kind: "update", found, ...write }) === "refuse")
        return check.refusal(sent);
      if (maySupersedeNewerSet(command, found))
        return failed("CONFLICT", "the key may have been written after this set began");
      const outcome = applyUpdate(state, update, context);
      if (outcome.kind === "failed") return outcome;
      if (isRemembered) operations.push({ ...operation, retried: true });
      // A delete always leaves a tombstone, because the read may have missed a value.
      mustWrite ||= outcome.state !== read || update.kind === "delete";
      keepsValues &&= update.kind === "expire";
      keepsExpired &&= !isOverwrite(update);
      state = outcome.state;
      if (update.kind !== "expire")
        siblings = state.values.map((value) => ({
          value,
          time: Math.floor(context.now),
          counterBase:
            update.kind === "increment"
              ? baseOfIncrement(siblings)
              : baseOfReset(value, siblings, context.now),
        }));
      return outcome;
    });
    return {
      outcomes,
      state: mustWrite ? state : undefined,
      operations,
      keepsValues,
      keepsExpired,
      hasChanged: state !== read,
      counterBase: keepsValues ? undefined : siblings[0]?.counterBase,
    };
  }

  #putFor(tasks: readonly KeyTask[], found: Found, plan: Plan, state: KeyState): PutCommand {
    const { wallTime, now, random } = this.#deps;
    const { key, w, strict, trace, operation } = updateOf(tasks[0]!);
    const { values, expiresAt } = state;
    const { vector, dots, operations } = found.context;
    // Several updates get an ID of their own. The store would skip them all if one was a duplicate.
    const at = Math.floor(wallTime(now()));
    // So does a duplicate: replicas that know its ID as superseded would drop the rewritten value.
    const isAlone = tasks.length === 1 && !containsOperation(operations, operation);
    const isLww = requestDefaultsOf(this.#deps, key.bucket).resolver === "lww";
    return {
      kind: "put",
      key,
      context: isAlone
        ? found.context
        : { vector, dots, operations: joinOperations(operations, plan.operations) },
      value: values.at(-1),
      counterBase: plan.counterBase,
      ttlMs: undefined,
      expiresAt,
      olderSiblings:
        values.length > 1 ? values.slice(0, -1).map((value) => ({ value, expiresAt })) : undefined,
      // With a new timestamp, the same value would hide one that was written after the read.
      writtenAt:
        isLww && plan.keepsValues
          ? Math.max(0, ...found.written.map(({ time }) => time))
          : undefined,
      operation: isAlone
        ? (plan.operations[0] ?? operation)
        : { at, nonce: random.below(2 ** 32), retried: false },
      w,
      strict,
      deadlineMs: this.#remainingMs(tasks),
      trace,
    };
  }

  #finish(queue: KeyQueue, tasks: readonly KeyTask[], resultAt: (index: number) => Result): void {
    for (const [index, task] of tasks.entries()) task.finish(this.#deps.now(), resultAt(index));
    const { handovers, now, ring } = this.#deps;
    handovers.onBatchEnded(now(), ring().partitionOf(queue.key));
    this.#startBatch(queue);
  }

  #remainingMs(tasks: readonly KeyTask[]): Millis {
    return Math.max(deadlineMsMin, Math.floor(latestDeadlineOf(tasks) - this.#deps.now()));
  }
}

/**
 * Converts a put of unchanged values to one that keeps their dots. Under a new dot, a value would
 * survive a concurrent write that has superseded it.
 */
function keepingDots(put: PutCommand, stored: StoredKey, plan: Plan, now: Millis): PutCommand {
  const { versions, visible } = stored;
  const setAt = Math.max(Math.floor(now), ...visible.map(({ expirySetAt = 0 }) => expirySetAt + 1));
  const siblings = versions.siblings.map((one) =>
    plan.hasChanged && visible.includes(one) ? withExpiry(one, put.expiresAt!, setAt) : one,
  );
  const hidden = plan.keepsExpired ? [] : versions.siblings.filter((one) => !visible.includes(one));
  const operations = joinOperations(noVersions.operations, plan.operations);
  return {
    ...put,
    context: contextOf({ ...noVersions, operations, siblings: hidden }),
    value: undefined,
    olderSiblings: undefined,
    kept: { ...versions, siblings },
  };
}

/**
 * Removes the expired siblings from the put's context. Another owner may have extended them.
 * Their expiry times become 1, 2, … ms in the same order, so that a slow clock hides them too.
 */
function keepingExpired(put: PutCommand, { versions, visible }: StoredKey): PutCommand {
  const expired = versions.siblings.filter((one) => !visible.includes(one));
  if (expired.length === 0 || stampOf(versions) !== undefined) return put;
  const expiredIds = contextOf({ ...noVersions, siblings: expired }).operations;
  const operations = put.context!.operations.filter((id) => !containsOperation(expiredIds, id));
  const context = contextOf({ ...noVersions, operations, siblings: visible });
  const siblings = versions.siblings.map((one) => {
    if (visible.includes(one)) return one;
    const earlier = expired.filter(({ expiresAt }) => expiresAt < one.expiresAt);
    return withExpiry(one, earlier.length + 1, one.expirySetAt);
  });
  return { ...put, context, kept: { ...versions, siblings } };
}

/** A `modify` is a set with a condition. */
function isOverwrite(update: UpdateCommand["update"]): boolean {
  return update.kind === "delete" || (update.kind === "set" && update.condition === undefined);
}

function updateOf({ command }: KeyTask): UpdateCommand {
  assert(command.kind === "update", "only a consistent bucket queues reads");
  return command;
}

/** Two retried sets must not supersede each other (quorum/set.ts). Counters come from increments. */
function maySupersedeNewerSet({ update, operation }: UpdateCommand, found: Found): boolean {
  if (update.kind !== "set" || update.condition !== undefined || !operation.retried) return false;
  return !isNewerThanAll(operation, found.context.operations) && !found.values.every(isPnCounter);
}

function takeTasksWithSameQuorums({ tasks }: KeyQueue): KeyTask[] {
  const first = updateOf(tasks[0]!);
  const differs = ({ r, w, strict, trace }: UpdateCommand): boolean =>
    r !== first.r || w !== first.w || strict !== first.strict || trace !== first.trace;
  const end = tasks.findIndex((task) => differs(updateOf(task)));
  const taken = end < 0 ? tasks : tasks.slice(0, end);
  // The batch ends with its last delete. A full disk would refuse it together with a later value.
  const lastDelete = taken.findLastIndex((task) => updateOf(task).update.kind === "delete");
  return tasks.splice(0, lastDelete < 0 ? taken.length : lastDelete + 1);
}

/** Under last-write-wins the winner's expiry counts, and otherwise the latest. */
function stateOf({ values, written, expiries = [] }: Found, isLww: boolean): KeyState {
  const siblings = values
    .map((value, index) => ({ value, ...written[index]!, expiresAt: expiries[index] ?? 0 }))
    .sort((a, b) => Number(isLaterWrite(a, b)) - Number(isLaterWrite(b, a)));
  const times = (isLww ? siblings.slice(-1) : siblings).map(({ expiresAt }) => expiresAt);
  const expiresAt = times.includes(0) ? 0 : Math.max(0, ...times);
  return { values: siblings.map(({ value }) => value), expiresAt };
}
