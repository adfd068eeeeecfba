/** Runs transactions in the executor (consistent/executions.ts), and times them out. */

import { failed } from "../../model/base/failure.ts";
import type { Millis } from "../../model/base/ids.ts";
import type { Key } from "../../model/base/key.ts";
import {
  type AtomicCommand,
  isReadOnly,
  type Result,
  type ResultCallback,
} from "../../protocol/commands.ts";
import type { Executions, ExecutorTask } from "../consistent/executions.ts";
import type { NodeContext } from "../node-context.ts";
import type { Reservations } from "../owner/reservations.ts";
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

  constructor(deps: ExecutedTransactionsDeps) {
    this.#deps = deps;
  }

  get isDrained(): boolean {
    return this.#pending.size === 0;
  }

  /** Calls `answer`, or `fallBack` if the executor ends before it has run the transaction. */
  request(now: Millis, command: AtomicCommand, answer: ResultCallback, fallBack: () => void): void {
    const end = (): boolean => {
      task.isAnswered = true;
      return this.#pending.delete(task);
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
