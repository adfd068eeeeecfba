/**
 * Implements `transaction`, which is optimistic. It runs the caller's function (function-run.ts), and commits
 * with one `atomic`. If a key has changed since the function read it, the function runs again, in its turn
 * among the client's other transactions on that key (queue/rerun-queues.ts). The client's other writes of
 * the keys that it read wait for that run (queue/key-holds.ts).
 */

import { asAdmitted } from "../../../native-free-engine/base/call-memory.ts";
import { performance } from "../../../native-free-engine/base/real-timers.ts";
import { type ClusterError, isClusterError } from "../../errors.ts";
import { toMapKey } from "../../model/base/key.ts";
import { deadlineMsMin } from "../../model/base/limits.ts";
import type { OperationResult } from "../../model/updates/atomic.ts";
import type { Found } from "../api.ts";
import { conflictError } from "../convert/key-errors.ts";
import { keyOfName } from "../convert/key-names.ts";
import { withLaterValue } from "../convert/results.ts";
import { abortedError } from "../dispatch/call.ts";
import { untilAborted } from "../dispatch/until-aborted.ts";
import type { KeyScope } from "../key-scope.ts";
import type { CallLimits } from "../queue/call-queue.ts";
import { transactionFunctionBytes } from "../queue/queue-memory.ts";
import type { QueuedCall, Task } from "../queue/queued-call.ts";
import type { Turn } from "../queue/rerun-queues.ts";
import { keylessLane } from "../timing/lane.ts";
import { contentionBackoffMs } from "../updates/read-then-write.ts";
import { queueOperations, withKeyOfOperation } from "./atomic.ts";
import { type Commit, FunctionRun } from "./function-run.ts";
import { FunctionTree } from "./function-tree.ts";
import { type TransactionFunction, TransactionHandle } from "./transaction-handle.ts";
import { TransactionTask } from "./transaction-task.ts";

/** `name` is that of the key which has changed, or for which other functions are waiting. */
type RunOutcome =
  | { readonly kind: "done"; readonly result: unknown }
  | { readonly kind: "conflict"; readonly name: string };

/** The errors of a request that got too little of the timeout. */
const timeoutCodes: ReadonlySet<string> = new Set([
  "OVERLOADED",
  "QUORUM_UNAVAILABLE",
  "READ_TIMEOUT",
  "WRITE_TIMEOUT",
]);

/** A function runs again only with this share of its timeout left, or its commit could end with `applied: "maybe"`. */
const rerunFractionMin = 0.1;
/** Under lasting load, other functions commit for ever, so their commits restart a timeout only this often. */
const restartsMax = 3;
/** After this many lost runs, a function that only reads gets its keys from one `atomic`. */
const readOnlyRunsMax = 2;

/** Runs as one queued call without keys, so that the `close` of a database waits for its commit. */
export function runTransaction(
  scope: KeyScope,
  fn: TransactionFunction,
  limits: CallLimits,
): Promise<unknown> {
  const spec = {
    keys: undefined,
    access: "read",
    lane: keylessLane,
    bytes: 0,
    functionBytes: transactionFunctionBytes,
    limits,
  } as const;
  return scope.deps.queue.run(spec, new FunctionTask(scope, fn));
}

class FunctionTask implements Task {
  readonly #scope: KeyScope;
  readonly #fn: TransactionFunction;
  #turn: Turn | undefined;
  #conflictName: string | undefined;
  /** The time that was left at the start of the latest run. */
  #timeLeftMs = 0;
  #restartCount = 0;
  /** The keys that the next run holds: those of the latest run, and those of the conflicts before it. */
  #namesToHold: Set<string> | undefined;
  #conflictNames: Set<string> | undefined;
  /** Set once the function has used a field of a result that `#readTogether` cannot give. */
  #needsAllFields = false;
  /** What the latest run read, if it ended in a conflict. */
  #lastResults: ReadonlyMap<string, Found> | undefined;
  /** The number of consecutive runs that have ended in a conflict without a write. */
  #lostReadOnlyRuns = 0;
  /** Set from the queueing of a commit until its conflict. */
  #commitTask: TransactionTask | undefined;
  /** The error of a call of `tx` that came after its run, but before the commit was sent. */
  #lateCallError: ClusterError | undefined;
  #hasEnded = false;

  constructor(scope: KeyScope, fn: TransactionFunction) {
    this.#scope = scope;
    this.#fn = fn;
  }

  async run(call: QueuedCall): Promise<unknown> {
    const { queue, reruns } = this.#scope.deps;
    const { deadline } = call;
    try {
      for (let rerunCount = 0; ; rerunCount++) {
        const startedAt = performance.now();
        const outcome = await this.#runOnce(call);
        if (outcome.kind === "done") {
          this.#turn?.end(queue.time);
          return outcome.result;
        }
        const { name } = outcome;
        this.#conflictName = name;
        if (!this.#turn?.renew(name)) this.#turn?.end();
        // Among functions, the turn is enough. With a hold, each read of a local rerun would take the queue.
        if (rerunCount === 0 && reruns.has(name)) this.#namesToHold = undefined;
        // The first run may have waited behind a burst, which the default timeout does not count.
        if (rerunCount === 0) deadline.restart();
        else {
          const roundMs = performance.now() - startedAt;
          const ms = contentionBackoffMs(roundMs, rerunCount, deadline.timeoutMs);
          // The turn lasts meanwhile, or the next function would meet the same other client.
          await queue.sleep(call, Math.min(ms, deadline.remainingMs()));
        }
        await this.#waitForTurn(name, call);
      }
    } finally {
      this.#hasEnded = true;
      this.#turn?.end();
    }
  }

  /** Throws if the call is aborted, or has too little time left for another run. */
  async #waitForTurn(name: string, call: QueuedCall): Promise<void> {
    const { reruns } = this.#scope.deps;
    const { deadline, signal } = call;
    const neededMs = Math.max(deadlineMsMin, rerunFractionMin * deadline.timeoutMs);
    for (;;) {
      if (!this.#turn?.renew(name)) this.#turn = await reruns.waitForTurn(name, call);
      if (signal?.aborted) throw abortedError(signal, "no");
      if (this.#turn !== undefined && deadline.remainingMs() > neededMs) return;
      // A function of several keys can lose to the rest of its burst, which commits in other keys' queues.
      const hasProgress = !deadline.isHard && reruns.committedAt > deadline.startedAt;
      if (!hasProgress || this.#restartCount++ === restartsMax) throw this.#timeoutError(undefined);
      deadline.restart(reruns.committedAt);
    }
  }

  async #runOnce(call: QueuedCall): Promise<RunOutcome> {
    const { deps, bucket } = this.#scope;
    const { queue } = deps;
    const snapshot =
      this.#needsAllFields || this.#lostReadOnlyRuns < readOnlyRunsMax
        ? undefined
        : await this.#readTogether(call);
    this.#timeLeftMs = call.deadline.remainingMs();
    const hold = this.#namesToHold && queue.hold(this.#namesToHold);
    const run = new FunctionRun(this.#scope, call, this.#timeLeftMs, hold, snapshot);
    const rule = { kind: "transaction", queue, bucket } as const;
    const tree = new FunctionTree(rule, (error) => this.#cancelCommit(error));
    const tx = new TransactionHandle(run, tree, this.#scope);
    let result: unknown;
    let thrown: { readonly error: unknown } | undefined;
    try {
      result = await queue.runUntimed(
        call,
        () => tree.run(() => untilAborted(this.#fn(tx), call.signal, "no")),
        () => run.readingMs,
      );
    } catch (error) {
      thrown = { error };
    }
    let checked: string | undefined | Promise<string | undefined>;
    try {
      const mistake = tree.mistake ?? this.#lateCallError;
      if (mistake !== undefined) throw mistake;
      if (thrown && run.readErrors.includes(thrown.error)) throw this.#explain(thrown.error, call);
      this.#needsAllFields ||= run.incompleteName !== undefined;
      checked = run.incompleteName ?? this.#startCommit(call, run, thrown === undefined, hold);
    } finally {
      // The commit has its place in the call order, so the held writes follow it.
      if (hold !== undefined) queue.release(hold);
    }
    const name = await checked;
    if (name !== undefined) {
      this.#lastResults = run.results;
      // A function may read other keys in each run, as when it follows a pointer that keeps changing.
      this.#conflictNames = (this.#conflictNames ?? new Set<string>()).add(name);
      this.#namesToHold = this.#conflictNames.union(this.#lastResults);
      this.#lostReadOnlyRuns = run.hasWrites && !thrown ? 0 : this.#lostReadOnlyRuns + 1;
      this.#commitTask = undefined;
      return { kind: "conflict", name };
    }
    if (this.#lateCallError !== undefined) throw this.#lateCallError;
    if (thrown !== undefined) throw thrown.error;
    return { kind: "done", result };
  }

  /** Reads the keys of the latest run at one instant. Unlike a check, that succeeds while other clients write. */
  async #readTogether(call: QueuedCall): Promise<Map<string, Found>> {
    const earlier = [...this.#lastResults!];
    const gets = earlier.map(([name]) => {
      return { key: keyOfName(this.#scope.bucket, name), update: undefined, condition: undefined };
    });
    try {
      const results = await this.#send(
        call,
        new TransactionTask(this.#scope.deps, gets),
        undefined,
      );
      return new Map(earlier.map(([name, found], i) => [name, withLaterValue(found, results[i]!)]));
    } catch (error) {
      throw this.#explain(withKeyOfOperation(error, gets), call);
    }
  }

  #send(
    { deadline, signal }: QueuedCall,
    task: TransactionTask,
    hold: QueuedCall | undefined,
  ): Promise<readonly OperationResult[]> {
    // Any reply restarts a waiting call's default timeout. With a shared one, conflicts would never end.
    const hardDeadline = deadline.isHard ? deadline : undefined;
    return asAdmitted(() =>
      queueOperations(this.#scope.deps, task.operations, { signal, hold }, hardDeadline, task),
    );
  }

  #cancelCommit(error: ClusterError): boolean {
    const task = this.#commitTask;
    if (this.#hasEnded || (task && !this.#scope.deps.queue.cancel(task, error))) return false;
    this.#lateCallError ??= error;
    return true;
  }

  /** Returns the name of a key that has changed since it was read, or for which other functions wait. */
  #startCommit(
    call: QueuedCall,
    run: FunctionRun,
    wantsWrites: boolean,
    hold: QueuedCall | undefined,
  ): string | undefined | Promise<string | undefined> {
    const { reruns } = this.#scope.deps;
    if (wantsWrites && this.#conflictName === undefined && !reruns.isEmpty) {
      // This commit would fail the function whose turn it is.
      const name = run.changedNames.find((one) => reruns.has(one));
      if (name !== undefined) return name;
    }
    const isNeeded = (wantsWrites && run.hasWrites) || !run.isOneInstant;
    return isNeeded ? this.#commit(call, run.toCommit(wantsWrites), hold) : undefined;
  }

  async #commit(
    call: QueuedCall,
    { operations, checkCount }: Commit,
    hold: QueuedCall | undefined,
  ): Promise<string | undefined> {
    try {
      this.#commitTask = new TransactionTask(this.#scope.deps, operations);
      await this.#send(call, this.#commitTask, hold);
      return undefined;
    } catch (error) {
      // The transaction has committed, and its results are unused.
      if (isClusterError(error, "RESULT_TOO_LARGE")) return undefined;
      const isRefused = isClusterError(error, "PRECONDITION_FAILED") && error.applied === "no";
      const index = (isRefused ? error.index : undefined) ?? checkCount;
      if (index < checkCount) return toMapKey(operations[index]!.key);
      throw this.#explain(withKeyOfOperation(error, operations), call);
    }
  }

  /** A request that times out after conflicts have used up most of the time is no outage. */
  #explain(error: unknown, { deadline }: QueuedCall): unknown {
    if (this.#conflictName === undefined || !deadline.isHard || !isClusterError(error))
      return error;
    const isTimeout = error.applied === "no" && timeoutCodes.has(error.code);
    return isTimeout && this.#timeLeftMs < deadline.timeoutMs / 2
      ? this.#timeoutError(error)
      : error;
  }

  #timeoutError(cause: unknown): ClusterError {
    const problem =
      "other writes changed the key after every read of the transaction until the timeout";
    const remedy = "raise timeoutMs, or change a busy key with increment, patch, append or modify";
    const { bytes } = keyOfName(this.#scope.bucket, this.#conflictName!);
    return conflictError(bytes, `${problem}; ${remedy}`, cause === undefined ? {} : { cause });
  }
}
