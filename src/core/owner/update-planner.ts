/** Turns a batch of updates and the owner's read of an ordinary key into one put. */

import { assert } from "../../../native-free-engine/base/assert.ts";
import { type Failed, failed } from "../../model/base/failure.ts";
import type { Millis } from "../../model/base/ids.ts";
import { type Key, toMapKey } from "../../model/base/key.ts";
import { deadlineMsMin, siblingsMax } from "../../model/base/limits.ts";
import { hasPnCounterPrefix } from "../../model/crdt/prefixes.ts";
import { expiryRecords, supports } from "../../model/ring/features.ts";
import { BatchWork } from "../../model/updates/batch-work.ts";
import { isDecimal } from "../../model/updates/counter.ts";
import { CounterWriters } from "../../model/updates/counter-writers.ts";
import { mayHaveMissedCounter, roleOfSet } from "../../model/updates/degraded-sets.ts";
import { readDigestOf } from "../../model/updates/read-digest.ts";
import { isStepOrRead } from "../../model/updates/transaction-step.ts";
import {
  checkCondition,
  conditionOf,
  isDeduplicated,
  keepsExpiry,
  type Update,
} from "../../model/updates/update.ts";
import { stampOf } from "../../model/versions/ballots.ts";
import { comparableOperations } from "../../model/versions/future-operations.ts";
import { expiresAsWhole, latestExpiryVersionOf } from "../../model/versions/lifetimes.ts";
import {
  asRepeated,
  containsOperation,
  isNewerThanAll,
  isSameOperation,
  joinOperations,
  type Operation,
} from "../../model/versions/operations.ts";
import { isTtlRecord, type PutRole, withExpiry } from "../../model/versions/sibling.ts";
import { ttlSinceOf } from "../../model/versions/ttl-records.ts";
import { contextOf, noVersions } from "../../model/versions/versions.ts";
import type { ResultOf, StoredKey, UpdateCommand } from "../../protocol/commands.ts";
import { healthyExpiredKeptMax } from "../quorum/client-write.ts";
import type { PlannedPut } from "../quorum/planned-put.ts";
import { hasOnlyCountsSince } from "../quorum/set.ts";
import {
  checkOverwrite,
  findStoredEarlierId,
  hasOperation,
  namedIdsOf,
} from "../requests/id-order.ts";
import { type KeyTask, latestDeadlineOf } from "../requests/key-queues.ts";
import { LateCheck } from "../requests/late-writes.ts";
import { type CoordinatorDeps, requestDefaultsOf } from "../requests/pending-request.ts";
import {
  type Edited,
  type EditorContext,
  isEdit,
  isUninformedModify,
  KeyEditor,
} from "./key-editor.ts";
import { KeyReplacer } from "./key-replacer.ts";
import { isPlainSet, refusalForRivals, SetRivals } from "./set-order.ts";

type Deps = CoordinatorDeps & { now(): Millis };
type Found = ResultOf<"found">;

/** The updates of one write, applied in order. */
export interface Plan {
  /** One for each leading task. The other tasks belong to a later batch, and must be queued again. */
  readonly outcomes: readonly (Edited | Failed)[];
  /** Undefined if nothing must be written. */
  readonly put: PlannedPut | undefined;
}

interface AppliedBatch {
  readonly outcomes: readonly (Edited | Failed)[];
  /** The IDs that the key must remember: that of each deduplicated update, and then those that it names. */
  readonly operations: readonly Operation[];
  readonly mustWrite: boolean;
}

/** A batch whose write replaces all the values that it read. */
interface Replacement extends AppliedBatch {
  readonly replacer: KeyReplacer;
  /** The set or `modify` whose value the write stores, and the IDs that the batch added before it. */
  readonly writer:
    | { readonly command: UpdateCommand; readonly priorIds: readonly Operation[] }
    | undefined;
}

export class UpdatePlanner {
  readonly #deps: Deps;
  readonly #counterWriters: CounterWriters;
  readonly #setRivals = new SetRivals();

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#counterWriters = new CounterWriters(deps.self, deps.started);
  }

  /** `tasks` must be in the order of `withSortedSets`. */
  plan(key: Key, tasks: readonly KeyTask[], found: Found): Plan {
    return this.#needsEdit(key, tasks, found)
      ? this.#planEdit(key, tasks, found)
      : this.#planReplacement(
          key,
          this.#storesTtlRecords ? untilExpireOfModify(tasks) : tasks,
          found,
        );
  }

  get #storesTtlRecords(): boolean {
    return supports(this.#deps.ring().state, expiryRecords);
  }

  /** Whether writes of the key may keep some of its siblings, and store their roles. */
  #mayEdit({ bucket }: Key): boolean {
    const { resolver } = requestDefaultsOf(this.#deps, bucket);
    return resolver !== "lww";
  }

  #needsEdit(key: Key, tasks: readonly KeyTask[], found: Found): boolean {
    const updates = tasks.map((task) => ordinaryUpdateOf(updateOf(task)));
    // The bucket's resolver can have changed since a patch was admitted.
    if (updates.some(({ kind }) => kind === "patch") && updates.every(isEdit)) return true;
    if (updates.length === 0 || !this.#mayEdit(key)) return false;
    const { visible, isFromOwner } = found.stored!;
    if (!updates.every(isEdit))
      return !isFromOwner && updates.every((update) => isUninformedModify(update, visible));
    if (updates.some(({ kind }) => kind === "increment")) return true;
    return expiresAsWhole(visible) || found.values.some(hasPnCounterPrefix);
  }

  /**
   * Calls `apply` for each update that is neither late nor a duplicate, until `work` is full. It returns
   * whether to write. Its last argument has the IDs that the earlier updates add to the key.
   */
  #applyEach(
    tasks: readonly KeyTask[],
    found: Found,
    work: BatchWork,
    apply: (
      update: Update,
      operation: Operation,
      command: UpdateCommand,
      batchIds: readonly Operation[],
    ) => (Edited & { isWrite: boolean }) | Failed,
  ): AppliedBatch {
    const check = new LateCheck(this.#deps, this.#deps.now());
    const operations: Operation[] = [];
    let mustWrite = false;
    const outcomeOf = (command: UpdateCommand): Edited | Failed => {
      const { key, sent } = command;
      const operation = this.#idOf(command, found);
      const update = ordinaryUpdateOf(command);
      const isRemembered = isDeduplicated(update);
      if (
        isRemembered &&
        (hasOperation(found, operation) || containsOperation(operations, operation))
      ) {
        if (sent && check.verdict(sent, { kind: "duplicate" }) === "refuse")
          return check.refusal(sent);
        // The earlier attempt may be on fewer than w replicas.
        mustWrite = true;
        // A duplicate raises the mark of its ID.
        if (update.kind === "patch") operations.push(operation);
        return { kind: "applied", count: 1 };
      }
      const isLww = requestDefaultsOf(this.#deps, key.bucket).resolver === "lww";
      const write = { operation, isDeduplicated: isRemembered, isLww, followsWrite: mustWrite };
      if (sent && check.verdict(sent, { kind: "update", found, ...write }) === "refuse")
        return check.refusal(sent);
      const outcome =
        checkRetriedSet(command, found, this.#deps.wallTime(check.now)) ??
        apply(update, operation, command, operations);
      if (outcome.kind === "failed") return outcome;
      // Marking every patch would keep 256 IDs, which is several times the size of a small object.
      if (isRemembered)
        operations.push(update.kind === "patch" ? operation : { ...operation, retried: true });
      if (isRemembered) for (const id of namedIdsOf(command)) operations.push(id);
      mustWrite ||= outcome.isWrite;
      return outcome;
    };
    const outcomes: (Edited | Failed)[] = [];
    while (outcomes.length < tasks.length && !work.isFull) {
      work.addUpdate();
      outcomes.push(outcomeOf(updateOf(tasks[outcomes.length]!)));
    }
    return { outcomes, operations, mustWrite };
  }

  /** Returns the ID under which the key has the update, or will have it. */
  #idOf(command: UpdateCommand, found: Found): Operation {
    const operation = findStoredEarlierId(command, found) ?? command.operation;
    // A request is marked `retried` only if an earlier attempt may be stored.
    return operation.retried ? asRepeated(operation) : operation;
  }

  #planEdit(key: Key, tasks: readonly KeyTask[], found: Found): Plan {
    const { wallTime, now } = this.#deps;
    const context = {
      now: wallTime(now()),
      bucketTtlMs: requestDefaultsOf(this.#deps, key.bucket).ttlMs,
      endedKeptMax: this.#mayMissWrites(key, found) ? siblingsMax : healthyExpiredKeptMax,
      storesTtlRecords: this.#storesTtlRecords,
      add: this.#adderFor(key),
    };
    const work = new BatchWork(this.#deps.tuning?.batchWorkBytesMax);
    const editor = new KeyEditor(found.stored!.versions, context, work);
    const digest = (): string | undefined => (editor.hasChanged ? undefined : readDigestOf(found));
    const { outcomes, operations, mustWrite } = this.#applyEach(
      tasks,
      found,
      work,
      (update, id, { earlierIds }) => {
        const condition = conditionOf(update);
        const refusal =
          condition && checkCondition(condition, true, { digest, version: () => undefined });
        const outcome = refusal ?? editor.apply(update, id, earlierIds !== undefined);
        if (outcome.kind === "failed") return outcome;
        return { kind: "applied", count: outcome.count, isWrite: editor.hasChanged };
      },
    );
    if (!mustWrite) return { outcomes, put: undefined };
    const { kept, edit } = editor.result(operations);
    const put = this.#basicPut(
      tasks.slice(0, outcomes.length),
      this.#idOf(updateOf(tasks[0]!), found),
    );
    return { outcomes, put: { ...put, kept, edit } };
  }

  #planReplacement(key: Key, tasks: readonly KeyTask[], found: Found): Plan {
    const { wallTime, now } = this.#deps;
    let batch = this.#applyReplacing(key, tasks, found, () => undefined);
    // Only the set whose value is stored must have no rival (set-order.ts). If it is refused, an earlier
    // set takes its place, so the batch runs again with a check of every set.
    const { writer } = batch;
    const isChecked = batch.mustWrite && writer !== undefined;
    if (isChecked && this.#checkRivals(writer.command, found, writer.priorIds) !== undefined)
      batch = this.#applyReplacing(key, tasks, found, (command, priorIds) =>
        this.#checkRivals(command, found, priorIds),
      );
    const { outcomes, mustWrite, replacer } = batch;
    if (!mustWrite) return { outcomes, put: undefined };
    const stored = found.stored!;
    const put = this.#putFor(tasks.slice(0, outcomes.length), found, batch);
    // A duplicate stores the values that it read again, under their own dots. Under its operation ID,
    // replicas that know that ID as superseded would drop them. A deleted counter's base counts as a value.
    const isKept =
      put.value !== undefined || stored.versions.siblings.some(({ role }) => role === "delete");
    if (replacer.last === undefined && isKept) {
      const time = Math.floor(wallTime(now()));
      return { outcomes, put: keepingDots(put, stored, batch, time, this.#storesTtlRecords) };
    }
    const keepsExpired = replacer.keepsExpired && put.value !== undefined;
    return { outcomes, put: keepsExpired ? keepingExpired(put, stored) : put };
  }

  /** Applies each update that `check` does not refuse. */
  #applyReplacing(
    key: Key,
    tasks: readonly KeyTask[],
    found: Found,
    check: (command: UpdateCommand, priorIds: readonly Operation[]) => Failed | undefined,
  ): Replacement {
    const { wallTime, now, tuning } = this.#deps;
    const context = {
      now: wallTime(now()),
      bucketTtlMs: requestDefaultsOf(this.#deps, key.bucket).ttlMs,
      isLww: !this.#mayEdit(key),
      add: this.#adderFor(key),
    };
    const work = new BatchWork(tuning?.batchWorkBytesMax);
    const replacer = new KeyReplacer(found, context, work);
    let lastSet: UpdateCommand | undefined;
    let priorIdCount = 0;
    const { outcomes, operations, mustWrite } = this.#applyEach(
      tasks,
      found,
      work,
      (update, id, command, priorIds) => {
        if (update.kind === "patch") return failed("NOT_READY", "the bucket has changed; retry");
        const outcome = check(command, priorIds) ?? replacer.apply(update);
        if (outcome.kind === "failed") return outcome;
        lastSet = update.kind === "set" ? command : undefined;
        priorIdCount = priorIds.length;
        if (conditionOf(update) !== undefined) this.#setRivals.addModify(id);
        // A delete always leaves a tombstone, because the read may have missed a value.
        const isWrite = replacer.hasChanged || update.kind === "delete";
        return { kind: "applied", count: outcome.count, isWrite };
      },
    );
    const writer = lastSet && { command: lastSet, priorIds: operations.slice(0, priorIdCount) };
    return { outcomes, operations, mustWrite, replacer, writer };
  }

  /** Returns the update whose ID the write takes, or undefined if it needs an ID of its own. */
  #sourceOf(
    tasks: readonly KeyTask[],
    found: Found,
    { outcomes, writer }: Replacement,
  ): UpdateCommand | undefined {
    if (writer === undefined) return onlyAppliedOf(tasks, outcomes);
    const { command, priorIds } = writer;
    // A rival remains only if the request has no `earlierIds`, or a clock is far ahead.
    const hasRival = isPlainSet(command) && this.#rivalsOf(command, found, priorIds).length > 0;
    return hasRival ? undefined : command;
  }

  /** `batch` has the IDs that the earlier updates of the batch add to the key. */
  #rivalsOf(set: UpdateCommand, found: Found, batch: readonly Operation[]): readonly Operation[] {
    const { wallTime, now } = this.#deps;
    // `checkRetriedSet` has compared a retry with the key's IDs.
    const stored = set.operation.retried
      ? []
      : comparableOperations(found.context.operations, wallTime(now()));
    return this.#setRivals.find(set.operation, [...stored, ...batch]);
  }

  /** Returns a refusal if the update is a set that has a rival, and its sender can take a new ID. */
  #checkRivals(
    command: UpdateCommand,
    found: Found,
    batch: readonly Operation[],
  ): Failed | undefined {
    if (!isPlainSet(command) || command.earlierIds === undefined) return undefined;
    const { wallTime, now } = this.#deps;
    const rivals = this.#rivalsOf(command, found, batch);
    return refusalForRivals(command.operation, rivals, wallTime(now()));
  }

  #roleOf(value: Uint8Array, isModify: boolean, stored: StoredKey): PutRole | undefined {
    if (isModify) return isDecimal(value) ? "modify" : undefined;
    return roleOfSet(value, mayHaveMissedCounter(stored));
  }

  #adderFor(key: Key): EditorContext["add"] {
    const ring = this.#deps.ring();
    const partition = ring.partitionOf(key);
    const isOwner =
      ring.owners(partition).includes(ring.self) &&
      this.#deps.replicaState.of(partition) !== "rebuilding";
    return (values, by, replaced) =>
      this.#counterWriters.add(toMapKey(key), isOwner, values, by, replaced);
  }

  /** Whether the key may have writes that the read could not reach. */
  #mayMissWrites(key: Key, { degraded }: Found): boolean {
    const { ring, peers } = this.#deps;
    return (
      degraded ||
      ring()
        .replicas(ring().partitionOf(key))
        .some((node) => !peers.isUp(node))
    );
  }

  #putFor(tasks: readonly KeyTask[], found: Found, batch: Replacement): PlannedPut {
    const { wallTime, now, random } = this.#deps;
    const { key } = updateOf(tasks[0]!);
    const { read, state, last, counterBase } = batch.replacer;
    const { values, expiresAt } = state;
    const { vector, dots, operations } = found.context;
    const time = wallTime(now());
    const source = this.#sourceOf(tasks, found, batch);
    const sourceId = source && this.#idOf(source, found);
    const id = sourceId
      ? (batch.operations.find((one) => isSameOperation(one, sourceId)) ?? sourceId)
      : { at: Math.floor(time), nonce: random.below(2 ** 32), retried: false };
    const superseded = batch.operations.filter((one) => one !== id);
    const set = last?.kind === "set" ? last : undefined;
    const readExpiry = read.values.length > 0 ? read.expiresAt : undefined;
    return {
      ...this.#basicPut(tasks, id),
      context: { vector, dots, operations: joinOperations(operations, superseded) },
      value: values.at(-1),
      counterBase,
      isCombined: (source && last && tasks.length > 1) || undefined,
      hasExactBase: this.#mayEdit(key) || undefined,
      role: set && this.#roleOf(set.value, isModify(set), found.stored!),
      followsExpiry: (set && isModify(set) && keepsExpiry(set, readExpiry, time)) || undefined,
      ttlRecord: found.ttlRecord,
      expiresAt,
      olderSiblings:
        values.length > 1 ? values.slice(0, -1).map((value) => ({ value, expiresAt })) : undefined,
      writtenAt: this.#timestampFor(key, found, last),
    };
  }

  /**
   * Under last-write-wins, a new timestamp would hide a value that the read did not return. `last` is the
   * last update that changed the values.
   */
  #timestampFor(key: Key, found: Found, last: Update | undefined): Millis | undefined {
    if (requestDefaultsOf(this.#deps, key.bucket).resolver !== "lww") return undefined;
    if (last === undefined) return Math.max(0, ...found.written.map(({ time }) => time));
    const isBackdated = isModify(last) && this.#mayMissWrites(key, found);
    return isBackdated ? latestWriteTimeOf(found) + 1 : undefined;
  }

  #basicPut(tasks: readonly KeyTask[], operation: Operation): PlannedPut {
    const { key, w, strict, trace } = updateOf(tasks[0]!);
    const deadlineMs = remainingMsOf(this.#deps.now(), tasks);
    const [context, value, ttlMs] = [undefined, undefined, undefined];
    return { kind: "put", key, context, value, ttlMs, operation, w, strict, deadlineMs, trace };
  }
}

export function remainingMsOf(now: Millis, tasks: readonly KeyTask[]): Millis {
  return Math.max(deadlineMsMin, Math.floor(latestDeadlineOf(tasks) - now));
}

/**
 * Converts a put of unchanged values to one that keeps their dots. Under a new dot, a value would
 * survive a concurrent write that has superseded it.
 */
function keepingDots(
  put: PlannedPut,
  stored: StoredKey,
  { replacer, operations: ids }: Replacement,
  now: Millis,
  storesTtlRecords: boolean,
): PlannedPut {
  const { versions, visible } = stored;
  const addsRecord = storesTtlRecords && replacer.hasChanged;
  const setAt = addsRecord
    ? Math.max(now, latestExpiryVersionOf(versions.siblings) + 1)
    : Math.max(now, ...visible.map(({ expirySetAt = 0 }) => expirySetAt + 1));
  const siblings = versions.siblings.map((one) =>
    replacer.hasChanged && visible.includes(one) ? withExpiry(one, put.expiresAt!, setAt) : one,
  );
  const superseded = versions.siblings.filter((one) =>
    isTtlRecord(one) ? addsRecord : !replacer.keepsExpired && !visible.includes(one),
  );
  const operations = joinOperations(noVersions.operations, ids);
  return {
    ...put,
    context: contextOf({ ...noVersions, operations, siblings: superseded }),
    value: undefined,
    olderSiblings: undefined,
    kept: { ...versions, siblings },
    ttlChange: addsRecord
      ? { expiresAt: put.expiresAt!, version: setAt, since: ttlSinceOf(versions.siblings, now) }
      : undefined,
  };
}

/**
 * Ends the batch before an `expire` that follows a `modify`. One put cannot store both a value and a TTL
 * record, and without the record, the `expire` would not apply to a concurrent `update`.
 */
function untilExpireOfModify(tasks: readonly KeyTask[]): readonly KeyTask[] {
  if (tasks.length < 2) return tasks;
  const updates = tasks.map((task) => ordinaryUpdateOf(updateOf(task)));
  const modifyAt = updates.findIndex(isModify);
  const end = updates.findIndex(({ kind }, i) => kind === "expire" && i > modifyAt);
  return modifyAt < 0 || end < 0 ? tasks : tasks.slice(0, end);
}

/**
 * Removes the expired siblings from the put's context. Another owner may have extended them.
 * Their expiry times become 1, 2, … ms in the same order, so that a slow clock hides them too. A key
 * that expires as a whole needs the real times, and a later lifetime hides them (versions/lifetimes.ts).
 */
function keepingExpired(put: PlannedPut, { versions, visible }: StoredKey): PlannedPut {
  // `applyWrite` decides whether a TTL record in the context stays.
  const shown = new Set([...visible, ...versions.siblings.filter(isTtlRecord)]);
  const expired = versions.siblings.filter((one) => !shown.has(one));
  if (expired.length === 0 || stampOf(versions) !== undefined) return put;
  const expiredIds = contextOf({ ...noVersions, siblings: expired }).operations;
  const operations = put.context!.operations.filter((id) => !containsOperation(expiredIds, id));
  const context = contextOf({ ...noVersions, operations, siblings: [...shown] });
  if (expiresAsWhole(versions.siblings)) return { ...put, context, kept: versions };
  const siblings = versions.siblings.map((one) => {
    if (shown.has(one) || one.role === "delete") return one;
    const earlier = expired.filter(({ expiresAt }) => expiresAt < one.expiresAt);
    return withExpiry(one, earlier.length + 1, one.expirySetAt);
  });
  return { ...put, context, kept: { ...versions, siblings } };
}

/** A `modify` is a write with a condition, which holds only for the first change of a batch. */
function isModify(update: Update): boolean {
  return conditionOf(update) !== undefined;
}

export function updateOf({ command }: KeyTask): UpdateCommand {
  assert(command.kind === "update", "only a consistent bucket has reads in a batch");
  return command;
}

function ordinaryUpdateOf({ update }: UpdateCommand): Update {
  assert(
    update.kind !== "redis" && update.kind !== "resolve" && !isStepOrRead(update),
    "the bucket is ordinary",
  );
  return update;
}

/** The time of the latest write that the read saw, which is a delete if there is no value. */
function latestWriteTimeOf({ written, context }: Found): Millis {
  return Math.max(0, ...(written.length > 0 ? written : context.vector).map(({ time }) => time));
}

/** Two retried sets must not supersede each other (quorum/set.ts). Counters come from increments. */
function checkRetriedSet(command: UpdateCommand, found: Found, now: Millis): Failed | undefined {
  const { operation, earlierIds } = command;
  if (!operation.retried || !isPlainSet(command) || hasOnlyCountsSince(operation, found))
    return undefined;
  if (earlierIds !== undefined) return checkOverwrite(command, found, now);
  if (isHighest(operation, found, now)) return undefined;
  return failed("CONFLICT", "the key may have been written after this set began");
}

/** Returns undefined if several updates were applied. */
function onlyAppliedOf(
  tasks: readonly KeyTask[],
  outcomes: Plan["outcomes"],
): UpdateCommand | undefined {
  const applied = tasks.filter((_, i) => outcomes[i]?.kind === "applied");
  return applied.length === 1 ? updateOf(applied[0]!) : undefined;
}

function isHighest(operation: Operation, { context }: Found, now: Millis): boolean {
  return isNewerThanAll(operation, comparableOperations(context.operations, now));
}
