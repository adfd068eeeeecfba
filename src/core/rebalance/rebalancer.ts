/**
 * Connects the state machines that react to a ring change: transfers, completeness queries, move
 * completion and cleanup of former replicas.
 */

import type { Millis, NodeId, Partition } from "../../model/base/ids.ts";
import type { TransferMessage } from "../../protocol/messages.ts";
import type { CompletenessView, NodeContext, Propose, RebuildView } from "../node-context.ts";
import {
  FormerOwnerCleanup,
  type FormerOwnerCleanupDeps,
  formerOwnerDefaults,
} from "./former-owner-cleanup.ts";
import { MoveCoordinator } from "./moves.ts";
import { PeerCompleteness, type PeerCompletenessDeps } from "./peer-completeness.ts";
import { transferDefaults } from "./transfer-tuning.ts";
import { Transfers } from "./transfers.ts";

export interface RebalancerDeps extends NodeContext {
  readonly replicaState: RebuildView;
  readonly propose: Propose;
  /** The initial rate limit of transfers. Default: 0, for no limit. */
  readonly bytesPerSecond?: number | undefined;
  /** Copies a partition that this node no longer owns to a current owner. */
  readonly handOver: FormerOwnerCleanupDeps["handOver"];
  readonly isReadyToOwn: PeerCompletenessDeps["isReadyToOwn"];
  /** True if this node has no hinted writes left to deliver. */
  hasNoHints(): boolean;
  /** True if this node has finished every request that it coordinates. */
  hasNoRequests(): boolean;
}

export class Rebalancer {
  readonly #deps: RebalancerDeps;
  /**
   * True once this leaving node has handed everything over. It then refuses new requests, because
   * its peers will ignore it as soon as it has left.
   */
  isRetiring = false;
  readonly transfers: Transfers;
  readonly completeness: PeerCompleteness;
  readonly formerOwnerCleanup: FormerOwnerCleanup;
  readonly #moves: MoveCoordinator;
  /**
   * Tells anti-entropy which incomplete replicas to repair. A replica is listed only after its bulk
   * transfer from another owner has finished or was skipped.
   */
  readonly rebuildView: RebuildView;

  constructor(deps: RebalancerDeps) {
    const { propose, handOver, hasNoHints, replicaState, bytesPerSecond = 0, ...context } = deps;
    this.#deps = deps;
    const tuning = { ...transferDefaults, bytesPerSecond };
    this.transfers = new Transfers({ replicaState, tuning, ...context });
    this.completeness = new PeerCompleteness({
      replicaState,
      isHandedOver: (partition) =>
        hasNoHints() &&
        this.formerOwnerCleanup.isHandedOver(partition) &&
        (deps.ring().selfState !== "leaving" || (this.isRetiring && deps.hasNoRequests())),
      ...context,
    });
    const queries: CompletenessView = {
      isComplete: (now, node, partition) => this.completeness.isComplete(now, node, partition),
      queryCompleteness: (node, partitions) => this.completeness.query(node, partitions),
    };
    this.formerOwnerCleanup = new FormerOwnerCleanup({
      handOver,
      tuning: formerOwnerDefaults,
      ...context,
      ...queries,
    });
    this.#moves = new MoveCoordinator({
      propose,
      ...context,
      ...queries,
      isReadyToOwn: (now, node, partition) => this.completeness.isReadyToOwn(now, node, partition),
    });
    this.rebuildView = {
      of: (partition) => replicaState.of(partition),
      pendingRebuilds: () => this.transfers.streamedRebuilds(),
      recordExchange: (...args) => replicaState.recordExchange(...args),
    };
  }

  receive(now: Millis, from: NodeId, message: TransferMessage): void {
    if (message.kind === "filled-ask" || message.kind === "filled") {
      this.completeness.receive(now, from, message);
      if (message.kind === "filled") this.#moves.onReport();
    } else this.transfers.receive(now, from, message);
  }

  tick(now: Millis): void {
    this.#moves.tick(now);
    this.transfers.tick(now);
    this.formerOwnerCleanup.tick(now);
    this.isRetiring = this.#hasHandedEverythingOver();
  }

  /** Returns the partitions that this node does not hold, and whose owners may lack some of its data. */
  pendingHandovers(): readonly Partition[] {
    const ring = this.#deps.ring();
    const isPending = (partition: Partition): boolean =>
      !ring.holds(partition) && !this.formerOwnerCleanup.isHandedOver(partition);
    return ring.state.owners.keys().filter(isPending).toArray();
  }

  #hasHandedEverythingOver(): boolean {
    const ring = this.#deps.ring();
    if (ring.selfState !== "leaving" || ring.heldPartitions().length > 0) return false;
    if (this.isRetiring) return true;
    return this.#deps.hasNoHints() && this.pendingHandovers().length === 0;
  }
}
