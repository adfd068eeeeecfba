/** Admits transactions to the executor (consistent/executions.ts), and times them out. */

import { failed, overloaded } from "../../model/base/failure.ts";
import type { Millis } from "../../model/base/ids.ts";
import type { Key } from "../../model/base/key.ts";
import { requestsMax } from "../../model/base/limits.ts";
import { retryMs } from "../../model/base/timeouts.ts";
import { valueBytesIn } from "../../model/updates/atomic.ts";
import {
  type AtomicCommand,
  isReadOnly,
  type Result,
  type ResultCallback,
} from "../../protocol/commands.ts";
import type { ExecutorTask } from "../base/execution.ts";
import type { Executions } from "../consistent/executions.ts";
import type { NodeContext } from "../node-context.ts";
import type { Reservations } from "../owner/reservations.ts";
import { exceedsWaitingBytes } from "./running-limit.ts";
import { uncertainCommit } from "./step-failures.ts";
import { keysHeldFailure } from "./transaction.ts";

export interface ExecutedTransactionsDeps extends Pick<NodeContext, "loop"> {
  readonly executions: Pick<Executions, "isActive" | "submitTransaction">;
  readonly reservations: Pick<Reservations, "has" | "submit">;
}

interface PendingTransaction extends ExecutorTask<AtomicCommand> {
  isAnswered: boolean;
  readonly fallBack: () => void;
}

export class ExecutedTransactions {
  readonly #deps: ExecutedTransactionsDeps;
  readonly #pending = new Set<PendingTransaction>();
  #pendingBytes = 0;

  constructor(deps: ExecutedTransactionsDeps) {
    this.#deps = deps;
  }

  get isDrained(): boolean {
    return this.#pending.size === 0;
  }

  /** Calls `answer`, or `fallBack` if the executor ends before it has run the transaction. */
  request(now: Millis, command: AtomicCommand, answer: ResultCallback, fallBack: () => void): void {
    const valueBytes = valueBytesIn(command.operations);
    const { size } = this.#pending;
    if (size >= 2 * requestsMax || exceedsWaitingBytes(this.#pendingBytes, valueBytes)) {
      answer(overloaded(`${size} transactions are waiting for the disk; retry later`, retryMs));
      return;
    }
    const end = (): boolean => {
      if (!this.#pending.delete(task)) return false;
      task.isAnswered = true;
      this.#pendingBytes -= valueBytes;
      return true;
    };
    const task: PendingTransaction = {
      command,
      deadlineAt: now + command.deadlineMs,
      isAnswered: false,
      mayBeApplied: false,
      hasMetLock: false,
      finish: (_: Millis, result: Result) => end() && answer(result),
      fallBack: () => end() && fallBack(),
    };
    this.#pending.add(task);
    this.#pendingBytes += valueBytes;
    const { reservations } = this.#deps;
    const reserved = command.operations.filter(({ key }) => reservations.has(key));
    this.#submitAfter(task, isReadOnly(command) ? [] : reserved.map(({ key }) => key));
  }

  tick(now: Millis): void {
    for (const task of this.#pending) {
      if (!this.#deps.loop.hasExpired(now, task.deadlineAt)) continue;
      const problem = `the disk did not respond within ${task.command.deadlineMs} ms`;
      if (task.mayBeApplied) task.finish(now, uncertainCommit(undefined));
      else if (task.hasMetLock) task.finish(now, keysHeldFailure(task));
      else task.finish(now, failed("QUORUM_UNAVAILABLE", `${problem}; retry`));
    }
  }

  /** Waits once for the reservation of each key, so that a `modify` of a busy key makes progress. */
  #submitAfter(task: PendingTransaction, reserved: Key[]): void {
    const { reservations, executions, loop } = this.#deps;
    const key = reserved.pop();
    if (key !== undefined) {
      task.hasMetLock = true;
      reservations.submit(loop.now, task, () => this.#submitAfter(task, reserved), key);
    } else if (executions.isActive) executions.submitTransaction(task, task.fallBack);
    else task.fallBack();
  }
}
