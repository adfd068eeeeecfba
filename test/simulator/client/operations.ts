/** Everything that the callers of a random run can do, by name. */
import type { Feature } from "../../../src/core/ring/features.ts";
import type { SimCluster } from "../harness/cluster.ts";
import { abortedTransaction } from "./aborted-transactions.ts";
import { adminOperations } from "./admin-operations.ts";
import { keyOperations, type Operation } from "./key-operations.ts";
import { listenerOperations } from "./listener-operations.ts";
import { pubsubOperations } from "./pubsub-operations.ts";
import { rangeOperations } from "./range-operations.ts";
import { redisTransactionOperations } from "./redis-transactions.ts";
import { transactionOperations } from "./transaction-operations.ts";
import { watchOperations } from "./watchers.ts";
import { workloads } from "./workloads.ts";

/** The feature without which an operation or workload is refused, or has a weaker guarantee. */
const requiredFeatures: Readonly<Record<string, Feature>> = {
  ...requiring("readFirst", ["contexts", "http"]),
  import: "explicitTimes",
  "drop-bucket": "bucketDrops",
  watch: "watches",
  "redis-pubsub": "redisPubSub",
  "redis-script": "sharedScripts",
  ...requiring("transactions", [
    ...Object.keys(transactionOperations),
    "aborted-atomic",
    "transfer",
  ]),
  ...requiring("lockFreeReads", Object.keys(redisTransactionOperations)),
  snapshot: "snapshots",
  ...requiring("patches", ["patch", "map-model"]),
  ...requiring("siblingRoles", ["counter-model", "equal-results"]),
};

function requiring(feature: Feature, names: readonly string[]): Record<string, Feature> {
  return Object.fromEntries(names.map((name) => [name, feature]));
}

export function isOffered(cluster: SimCluster, name: string): boolean {
  const feature = requiredFeatures[name];
  return feature === undefined || cluster.supports(feature);
}

const allOperations: Record<string, Operation> = {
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
  "atomic-burst": (caller, name) => {
    const kind = caller.pick(["atomic", "http-atomic", "redis-atomic"])!;
    const calls = Array.from({ length: 3 + caller.random.below(3) }, (_, i) =>
      operations[kind]!(caller.peers[i % caller.peers.length]!, name),
    );
    return calls[0] && Promise.all(calls);
  },
};

/** Each does nothing while the cluster's protocol does not offer it. */
export const operations: Record<string, Operation> = Object.fromEntries(
  Object.entries(allOperations).map(([key, run]): [string, Operation] => [
    key,
    (caller, name) => (isOffered(caller.network.cluster, key) ? run(caller, name) : undefined),
  ]),
);

/** `contexts` stands for the clients of ../workload.ts, which send single attempts to any node. */
export const operationNames = [...Object.keys(operations), ...Object.keys(workloads), "contexts"];

/** How often an operation is chosen. The others leave time for the calls that observe their effect. */
export function weightOf(name: string): number {
  if (name in adminOperations || name === "clear" || name === "backup") return 1;
  if (name === "atomic-burst") return 4;
  if (name.endsWith("atomic")) return name === "atomic" ? 16 : 8;
  return name in rangeOperations || name === "watch" || name.startsWith("redis-") ? 4 : 16;
}
