/** Everything that the callers of a random run can do, by name. */
import { abortedTransaction } from "./aborted-transactions.ts";
import { adminOperations } from "./admin-operations.ts";
import type { Caller } from "./caller.ts";
import { keyOperations, type Operation } from "./key-operations.ts";
import { listenerOperations } from "./listener-operations.ts";
import { pubsubOperations } from "./pubsub-operations.ts";
import { rangeOperations } from "./range-operations.ts";
import { redisTransactionOperations } from "./redis-transactions.ts";
import { transactionFunction } from "./transaction-functions.ts";
import { transactionOperations } from "./transaction-operations.ts";
import { watchOperations } from "./watchers.ts";
import { workloads } from "./workloads.ts";

export const operations: Record<string, Operation> = {
  ...keyOperations,
  ...rangeOperations,
  ...listenerOperations,
  ...adminOperations,
  ...watchOperations,
  ...pubsubOperations,
  ...transactionOperations,
  "aborted-atomic": abortedTransaction,
  ...redisTransactionOperations,
  /** Concurrent transactions on the same keys, which nodes forward and commit in groups. */
  "atomic-burst": (caller, name) =>
    runBurst(caller, name, caller.pick(["atomic", "http-atomic", "redis-atomic"])!),
  transaction: transactionFunction,
  /** Concurrent transaction functions on the same keys, whose reruns wait in their clients' queues. */
  "transaction-burst": (caller, name) => runBurst(caller, name, "transaction"),
};

function runBurst(caller: Caller, name: string, kind: string): ReturnType<Operation> {
  const calls = Array.from({ length: 3 + caller.random.below(3) }, (_, i) =>
    operations[kind]!(caller.peers[i % caller.peers.length]!, name),
  );
  return calls[0] && Promise.all(calls);
}

/** `contexts` stands for the clients of ../workload.ts, which send single attempts to any node. */
export const operationNames = [...Object.keys(operations), ...Object.keys(workloads), "contexts"];

/** How often an operation is chosen. The others leave time for the calls that observe their effect. */
export function weightOf(name: string): number {
  if (name in adminOperations || name === "clear" || name === "backup") return 1;
  if (name.endsWith("-burst")) return 4;
  if (name === "row-read") return 16;
  if (name.endsWith("atomic")) return name === "atomic" ? 16 : 8;
  return name in rangeOperations || name === "watch" || name.startsWith("redis-") ? 4 : 16;
}
