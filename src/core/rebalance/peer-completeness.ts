/**
 * Asks peers which of their replicas are complete. Completing a move and dropping a former replica
 * both depend on the answers. An answer is valid for 3 seconds, and only in its own epoch.
 */

import type { Millis, NodeId, Partition } from "../base/ids.ts";
import type { TransferMessage } from "../messages.ts";
import type { NodeContext, ReplicaStateView } from "../node-context.ts";
import type { RingState } from "../ring/ring-state.ts";

export interface FilledParts extends NodeContext {
  readonly standing: ReplicaStateView;
  /** True if this node has handed over all data of a partition that it no longer holds. */
  isGiven(partition: Partition): boolean;
}

type FilledMessage = TransferMessage & { readonly kind: "filled-ask" | "filled" };

const validMs = 3_000;

export class Filled {
  readonly #parts: FilledParts;
  /** When each node last reported each partition as complete. */
  readonly #said = new Map<NodeId, Map<Partition, Millis>>();
  #state: RingState | undefined;

  constructor(parts: FilledParts) {
    this.#parts = parts;
  }

  ask(node: NodeId, partitions: readonly Partition[]): void {
    if (node === this.#parts.self || partitions.length === 0) return;
    const { epoch } = this.#parts.ring().state;
    this.#parts.out.send(node, { kind: "filled-ask", epoch, partitions });
  }

  receive(now: Millis, from: NodeId, { kind, epoch, partitions }: FilledMessage): void {
    const { state } = this.#parts.ring();
    if (kind === "filled-ask") {
      const filled = partitions.filter((partition) => this.#isFilledHere(partition));
      this.#parts.out.send(from, { kind: "filled", epoch: state.epoch, partitions: filled });
    } else if (epoch === state.epoch) {
      this.#forgetOld();
      const said = this.#said.get(from) ?? new Map<Partition, Millis>();
      for (const partition of partitions) said.set(partition, now);
      this.#said.set(from, said);
    }
  }

  isFilled(now: Millis, node: NodeId, partition: Partition): boolean {
    if (node === this.#parts.self) return this.#isFilledHere(partition);
    this.#forgetOld();
    const at = this.#said.get(node)?.get(partition);
    return at !== undefined && now - at < validMs;
  }

  #isFilledHere(partition: Partition): boolean {
    const ring = this.#parts.ring();
    if (partition >= ring.partitions) return false;
    if (!ring.holders(partition).includes(ring.self)) return this.#parts.isGiven(partition);
    return this.#parts.standing.of(partition) !== "rebuilding";
  }

  #forgetOld(): void {
    const { state } = this.#parts.ring();
    if (state === this.#state) return;
    this.#state = state;
    this.#said.clear();
  }
}
