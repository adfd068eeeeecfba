/**
 * Sends a transaction, in one batch with the client's waiting transactions of the same keys. A batch
 * locks its keys once, so transactions on a busy key need not each wait for a commit.
 *
 * A part is one transaction of a batch. The node runs the parts in order and reports a result for
 * each, so a part whose condition is false fails alone. If the node refuses the whole batch because of
 * some parts, the batch is split: all parts return to the queue, and form two smaller batches.
 *
 * Example: T1 writes the keys a and b, T2 writes b and c, and T3 writes a. They wait together, and
 * form one batch. The token may not write c, so the node refuses the batch. After one or more splits,
 * T2 runs alone and fails with FORBIDDEN, while T1 and T3 succeed.
 */
import { unexpectedReplyError } from "../../calls/backend.ts";
import { newOperation } from "../../calls/operation-ids.ts";
import { ClusterError, isClusterCode, isClusterError } from "../../errors.ts";
import { toMapKey } from "../../model/base/key.ts";
import {
  batchReceiptBytesMax,
  groupOperationsMax,
  groupTransactionsMax,
  transactionLimits,
} from "../../model/base/limits.ts";
import { appendCountOf } from "../../model/updates/append.ts";
import {
  groupKeysMaxFor,
  type KeyOperation,
  keyCountOf,
  type OperationResult,
  valueBytesIn,
} from "../../model/updates/atomic.ts";
import { type PartFailure, splitIntoParts } from "../../model/updates/atomic-batch.ts";
import { conditionOf } from "../../model/updates/update.ts";
import { atomicCommand, type ResultOf } from "../../protocol/commands.ts";
import type { ClientDeps } from "../client-deps.ts";
import type { CallScope } from "../dispatch/call.ts";
import { KeyRequests } from "../keys/key-requests.ts";
import type { QueuedCall, Task } from "../queue/queued-call.ts";
import { watchAborts } from "../updates/update-batch.ts";

type Part = QueuedCall & { readonly task: TransactionTask };

/** The errors of a batch that one part, or the total size, can cause. So can any error with an index. */
const partErrorCodes = new Set([
  "CONFLICT",
  "FORBIDDEN",
  "PROTOCOL_UNSUPPORTED",
  "VALUE_TOO_LARGE",
]);
/**
 * A part is sent again only if more than this fraction of its timeout is left. Otherwise it fails with
 * the error of its batch.
 */
const retryFractionMin = 0.25;
/** The errors of a transaction whose time ends while it waits for a lock, a node or a step. */
const waitCodes = new Set(["CONFLICT", "OVERLOADED", "QUORUM_UNAVAILABLE"]);
/** A client cannot tell a long lock queue from a key that stays locked, so it limits the restarts. */
const restartsMax = 2;

export class TransactionTask implements Task<readonly OperationResult[]> {
  readonly operations: readonly KeyOperation[];
  /** Only tasks with the same tag share a batch. Splitting a batch assigns new tags. */
  batchTag: symbol | undefined;
  readonly #deps: ClientDeps;
  /** On the call clock. */
  readonly #calledAt: number;
  #restartCount = 0;

  constructor(deps: ClientDeps, operations: readonly KeyOperation[]) {
    this.#deps = deps;
    this.operations = operations;
    this.#calledAt = this.#deps.queue.time;
  }

  run(first: QueuedCall): Promise<readonly OperationResult[]> | undefined {
    const executed = this.#tryExecutor(first);
    if (executed !== undefined) return executed;
    // Alone, a read-only transaction needs no locks.
    const parts = first.access === "read" ? [] : this.#takeBatch(first);
    void (parts.length > 1 ? this.#runBatch(parts) : this.#runAlone(first));
    return undefined;
  }

  /** The executor needs no batch, because the next transaction of the same keys can start at once. */
  #tryExecutor(call: QueuedCall): Promise<readonly OperationResult[]> | undefined {
    const { executor, queue } = this.#deps;
    const { operations } = this;
    const node = executor?.nodeFor(operations[0]!.key.bucket, call);
    if (executor === undefined || node === undefined) return undefined;
    const rerun = async (): Promise<readonly OperationResult[]> =>
      this.#tryExecutor(call) ?? (await this.#send(call, operations)).results;
    const results = executor.runOperations(node, operations, { limits: call, bytes: 0, rerun });
    if (results !== undefined) queue.releaseKeys(call);
    return results;
  }

  async #runAlone(call: QueuedCall): Promise<void> {
    const { queue } = this.#deps;
    try {
      queue.succeed(call, (await this.#send(call, this.operations)).results);
    } catch (error) {
      if (this.#restartTimeout(call, error)) queue.requeue(call);
      else queue.fail(call, error, isLockTimeout(error));
    }
  }

  /**
   * Restarts the default timeout, and returns true, if the transaction timed out while waiting in a
   * node and other slow transactions of this client have committed recently.
   */
  #restartTimeout({ deadline, lane }: QueuedCall, error: unknown): boolean {
    if (!isClusterError(error) || error.applied !== "no" || !waitCodes.has(error.code))
      return false;
    if (deadline.isHard || this.#restartCount === restartsMax) return false;
    const halfMs = deadline.timeoutMs / 2;
    const { lateCommitAt } = this.#deps.queue.progressOf(lane);
    if (deadline.remainingMs() > halfMs || this.#deps.queue.time - lateCommitAt > halfMs)
      return false;
    this.#restartCount += 1;
    deadline.restart(lateCommitAt);
    return true;
  }

  #takeBatch(first: QueuedCall): Part[] {
    const names = new Set(namesOf(first));
    let appendCount = appendCountOf(this.operations);
    const keysMax = groupKeysMaxFor(names.size + appendCount);
    const { timeoutMs, isHard } = first.deadline;
    let [partCount, operationCount] = [1, this.operations.length];
    let valueBytes = valueBytesIn(this.operations);
    // Only the receipt of a batch tells which of its parts were applied, so it must hold all results.
    const resultBytesMax = this.#deps.hasNodeInThread?.() ? Infinity : batchReceiptBytesMax;
    let resultBytes = resultBytesEstimateOf(this.operations);
    const add = (call: QueuedCall): boolean => {
      const { task, deadline } = call;
      if (!(task instanceof TransactionTask) || task.batchTag !== this.batchTag) return false;
      if (deadline.timeoutMs !== timeoutMs || deadline.isHard !== isHard) return false;
      const newNames = namesOf(call).filter((name) => !names.has(name));
      const bytes = valueBytesIn(task.operations);
      const addedResultBytes = resultBytesEstimateOf(task.operations);
      const addedAppendCount = appendCountOf(task.operations);
      const fits =
        resultBytes + addedResultBytes <= resultBytesMax &&
        partCount < groupTransactionsMax &&
        operationCount + task.operations.length <= groupOperationsMax &&
        names.size + newNames.length + appendCount + addedAppendCount <= keysMax &&
        valueBytes + bytes <= transactionLimits.valueBytes;
      if (!fits) return false;
      partCount += 1;
      appendCount += addedAppendCount;
      operationCount += task.operations.length;
      valueBytes += bytes;
      resultBytes += addedResultBytes;
      for (const name of newNames) names.add(name);
      return true;
    };
    return this.#deps.queue.takeBatch(first, add) as Part[];
  }

  /** Ends or requeues every part. */
  async #runBatch(parts: readonly Part[]): Promise<void> {
    const { queue } = this.#deps;
    const operations = parts.flatMap(({ task }) => task.operations);
    const partSizes = parts.map(({ task }) => task.operations.length);
    const { lane, deadline: firstDeadline } = parts[0]!;
    for (const { deadline } of parts) deadline.restart(firstDeadline.startedAt);
    // The timeouts are equal, so the oldest call has the earliest deadline.
    const { deadline } = parts.reduce((a, b) => (b.sequence < a.sequence ? b : a));
    for (const part of parts) part.batchDeadline = deadline;
    const { signal, stop } = watchAborts(parts);
    try {
      const result = await this.#send({ lane, deadline, signal }, operations, partSizes);
      if (result.failures?.length !== parts.length) throw unexpectedReplyError(result);
      for (const [i, results] of splitIntoParts(result.results, partSizes).entries()) {
        const failure = result.failures[i];
        if (failure === undefined) queue.succeed(parts[i]!, results);
        else queue.fail(parts[i]!, partError(failure));
      }
    } catch (error) {
      for (const part of parts) part.deadline.restart(deadline.startedAt);
      if (isClusterError(error)) this.#onBatchFailed(parts, operations, error);
      else for (const part of parts) queue.fail(part, error);
    } finally {
      for (const part of parts) part.batchDeadline = undefined;
      stop();
    }
  }

  #onBatchFailed(
    parts: readonly Part[],
    operations: readonly KeyOperation[],
    cause: ClusterError,
  ): void {
    const { queue } = this.#deps;
    const { code, message, applied, index } = cause;
    const isSplit = applied === "no" && (index !== undefined || partErrorCodes.has(code));
    if (isSplit) split(parts, index === undefined ? undefined : operations[index]);
    // An index of the batch means nothing to a caller.
    let error = index === undefined ? cause : new ClusterError(code, message, { applied });
    // Each part may be within the limits, so a part that has no time to run again must not get this code.
    if (isSplit && code === "VALUE_TOO_LARGE") error = noTimeToSplitError(cause);
    const readError = applied === "no" ? error : unconfirmedReadError(cause);
    const overwritten = applied === "no" ? undefined : partsBeforeWrites(parts);
    for (const part of parts) {
      const { access, deadline } = part;
      const isRestarted = part.task.#restartTimeout(part, cause);
      const mayRepeat = isRestarted || isSplit || (access === "read" && !overwritten?.has(part));
      if (mayRepeat && deadline.remainingMs() > retryFractionMin * deadline.timeoutMs)
        queue.requeue(part);
      else queue.fail(part, access === "read" ? readError : error, isLockTimeout(cause));
    }
  }

  async #send(
    { lane, deadline, signal }: CallScope,
    operations: readonly KeyOperation[],
    partSizes?: readonly number[],
  ): Promise<ResultOf<"atomic">> {
    const command = atomicCommand(operations, newOperation(), 0);
    const { result } = await this.#deps.calls.run({
      command: partSizes === undefined ? command : { ...command, partSizes },
      keyCount: keyCountOf(operations),
      position: command.key,
      bucket: new KeyRequests(command.key.bucket, this.#deps),
      signedContext: undefined,
      preferred: 0,
      lane,
      deadline,
      signal,
    });
    if (result.kind !== "atomic") throw unexpectedReplyError(result);
    const now = this.#deps.queue.time;
    if (now - this.#calledAt > deadline.timeoutMs / 2)
      this.#deps.queue.progressOf(lane).lateCommitAt = now;
    return result;
  }
}

/**
 * Allows 26 bytes for each operation, which is the largest stored result with a version and a total.
 * Allows 100 more where a failure's message or a small value is possible.
 */
function resultBytesEstimateOf(operations: readonly KeyOperation[]): number {
  const mayReturnText = ({ update }: KeyOperation): boolean =>
    update === undefined || conditionOf(update) !== undefined;
  return 1 + 26 * operations.length + 100 * operations.filter(mayReturnText).length;
}

function isLockTimeout(error: unknown): boolean {
  return isClusterError(error) && error.code === "CONFLICT" && error.applied === "no";
}

function namesOf(call: QueuedCall): string[] {
  const names: string[] = [];
  for (let entry = call.entry; entry !== undefined; entry = entry.sibling)
    if (!entry.isGuard) names.push(entry.queue.name);
  return names;
}

/** Separates the parts that use the key of the failed operation from the others, or else halves the batch. */
function split(parts: readonly Part[], failed: KeyOperation | undefined): void {
  const name = failed && toMapKey(failed.key);
  const users = name === undefined ? [] : parts.filter((part) => namesOf(part).includes(name));
  const isByKey = users.length > 0 && users.length < parts.length;
  const separated = new Set(isByKey ? users : parts.slice(parts.length >> 1));
  const tags = [Symbol(), Symbol()];
  for (const part of parts) part.task.batchTag = tags[Number(separated.has(part))];
}

/** Returns the parts with a key that a later part writes. A repeat of their reads could see that write. */
function partsBeforeWrites(parts: readonly Part[]): Set<Part> {
  const [found, written] = [new Set<Part>(), new Set<string>()];
  for (const part of parts.toReversed()) {
    if (namesOf(part).some((name) => written.has(name))) found.add(part);
    for (const { key, update } of part.task.operations) if (update) written.add(toMapKey(key));
  }
  return found;
}

function partError({ code, message, index }: PartFailure): ClusterError {
  if (isClusterCode(code)) return new ClusterError(code, message, { applied: "no", index });
  return new ClusterError("INTERNAL", `${code}: ${message}`, { applied: "no", index });
}

function noTimeToSplitError(cause: ClusterError): ClusterError {
  const problem =
    "the transaction was sent with others whose values are too large together, and has no time left to run alone";
  return new ClusterError("OVERLOADED", `${problem}; retry, or raise timeoutMs`, {
    cause,
    applied: "no",
  });
}

function unconfirmedReadError(cause: ClusterError): ClusterError {
  const code = cause.code === "WRITE_TIMEOUT" ? "READ_TIMEOUT" : cause.code;
  const problem = "the transaction was sent with writes of this client whose outcome is unknown";
  return new ClusterError(code, `${problem}; read again`, { cause, applied: "no" });
}
