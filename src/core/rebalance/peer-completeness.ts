/**
 * Asks peers which of their replicas are complete. A node needs the answers before it completes a
 * move or drops a former replica. An answer expires after 3 seconds or when the ring changes.
 */

import type { Millis, NodeId, Partition } from "../base/ids.ts";
import type { MessageOf } from "../messages.ts";
import type { NodeContext, ReplicaStateView } from "../node-context.ts";
import type { RingState } from "../ring/ring-state.ts";

export interface PeerCompletenessDeps extends NodeContext {
  readonly replicaState: ReplicaStateView;
  /** True if this node has handed over all data of a partition that it no longer holds. */
  isHandedOver(partition: Partition): boolean;
}

type CompletenessMessage = MessageOf<"filled-ask" | "filled">;

const reportTtlMs = 3_000;

export class PeerCompleteness {
  readonly #deps: PeerCompletenessDeps;
  /** Per peer and partition, when the peer last reported that its replica has all the data. */
  readonly #reportedAt = new Map<NodeId, Map<Partition, Millis>>();
  #lastRingState: RingState | undefined;

  constructor(deps: PeerCompletenessDeps) {
    this.#deps = deps;
  }

  query(node: NodeId, partitions: readonly Partition[]): void {
    if (node === this.#deps.self || partitions.length === 0) return;
    const { epoch } = this.#deps.ring().state;
    this.#deps.effects.send(node, { kind: "filled-ask", epoch, partitions });
  }

  receive(now: Millis, from: NodeId, { kind, epoch, partitions }: CompletenessMessage): void {
    const { state } = this.#deps.ring();
    if (kind === "filled-ask") {
      const complete = partitions.filter((partition) => this.#isLocallyComplete(partition));
      this.#deps.effects.send(from, { kind: "filled", epoch: state.epoch, partitions: complete });
    } else if (epoch === state.epoch) {
      this.#clearOnRingChange();
      const reportedAt = this.#reportedAt.get(from) ?? new Map<Partition, Millis>();
      for (const partition of partitions) reportedAt.set(partition, now);
      this.#reportedAt.set(from, reportedAt);
    }
  }

  isComplete(now: Millis, node: NodeId, partition: Partition): boolean {
    if (node === this.#deps.self) return this.#isLocallyComplete(partition);
    this.#clearOnRingChange();
    const at = this.#reportedAt.get(node)?.get(partition);
    return at !== undefined && now - at < reportTtlMs;
  }

  #isLocallyComplete(partition: Partition): boolean {
    const ring = this.#deps.ring();
    if (partition >= ring.partitions) return false;
    if (!ring.holds(partition)) return this.#deps.isHandedOver(partition);
    return this.#deps.replicaState.of(partition) !== "rebuilding";
  }

  #clearOnRingChange(): void {
    const { state } = this.#deps.ring();
    if (state === this.#lastRingState) return;
    this.#lastRingState = state;
    this.#reportedAt.clear();
  }
}

/** Maps each node to its partitions. `nodesOf` returns the nodes for one partition. */
export function groupByNode(
  partitions: Iterable<Partition>,
  nodesOf: (partition: Partition) => readonly NodeId[],
): Map<NodeId, Partition[]> {
  const byNode = new Map<NodeId, Partition[]>();
  for (const partition of partitions) {
    for (const node of nodesOf(partition)) {
      const group = byNode.get(node);
      if (group === undefined) byNode.set(node, [partition]);
      else group.push(partition);
    }
  }
  return byNode;
}
