/** The dependencies that a node's state machines share, and the interfaces between them. */

import type { EventLoopView } from "./base/event-loop.ts";
import type { Failed } from "./base/failure.ts";
import type { HealthView } from "./base/health.ts";
import type { Millis, NodeId, Partition } from "./base/ids.ts";
import type { Random } from "./base/random.ts";
import type { EffectSink } from "./events.ts";
import type { ReplicaStatus } from "./messages.ts";
import type { RingView } from "./ring/ring.ts";
import type { RingState } from "./ring/ring-state.ts";

/** Dependencies common to a node's state machines. Each machine extends them with its own. */
export interface NodeContext {
  readonly self: NodeId;
  /** Start time of this process. Increases with each restart. */
  readonly started: Millis;
  readonly effects: EffectSink;
  readonly random: Random;
  readonly liveness: LivenessView;
  readonly markers: MarkerView;
  readonly health: HealthView;
  /**
   * Converts an event's monotonic time to wall-clock time, which may step in either direction. Use
   * it for expiry and for any time that is stored.
   */
  readonly wallTime: (now: Millis) => Millis;
  /** Returns the largest measured difference between this node's wall clock and a live peer's. */
  readonly clockSkewMs: () => Millis;
  readonly loop: EventLoopView;
  /** Returns this node's current ring. */
  readonly ring: () => RingView;
  /** Returns the start time of a member's process, as last reported by gossip. */
  readonly startedOf: (node: NodeId) => Millis | undefined;
  /** Returns the fraction of time available to background work, in (0, 1]. */
  readonly share: () => number;
}

/** Returns the next ring, the same object if there is nothing to change, or an error. */
export type RingChange = (state: RingState) => RingState | Failed;

export type RingCallback = (outcome: RingState | Failed) => void;

/**
 * Submits a ring change to consensus. `done` receives the changed ring or an error. The error has
 * `applied: "maybe"` if the outcome is unknown. `change` may run several times, on different rings.
 */
export type Propose = (
  now: Millis,
  change: RingChange,
  done: RingCallback,
  timeoutMs: Millis,
) => void;

/** The local failure detector. A node always considers itself live. */
export interface LivenessView {
  isLive(node: NodeId): boolean;
  /**
   * Returns the moving average of reply latency, or 1 if unknown. For a rebuilding or unhealthy node
   * the result includes a penalty, so reads query that node last.
   */
  latencyMs(node: NodeId): number;
  /** The same average without a penalty. */
  meanLatencyMs(node: NodeId): number;
  /** Records a latency sample, which also shows that the node is live. */
  recordReply(node: NodeId, now: number, latencyMs: number): void;
  /**
   * Records that a request to the node is slow. Returns true if the node has sent nothing since
   * `askedAt`. Such a node ranks as the slowest until its next message arrives.
   */
  recordSlowRequest(node: NodeId, askedAt: number): boolean;
  recordTimeout(node: NodeId, now: number): void;
  /** True if the node is rebuilding most of its partitions. */
  isRebuilding?(node: NodeId): boolean;
}

export type MarkedLane = "data" | "bulk";

/**
 * `pending`: the connections or the peer may still hold the request or its reply. `cleared`: they do
 * not, so a missing reply is lost. `stalled`: the peer's store has not finished for several seconds.
 */
export type LaneStatus = "pending" | "cleared" | "stalled";

/** Decides when a request may be sent again (markers.ts). */
export interface MarkerView {
  /** Call regularly while a reply is missing. Sends markers from `dueAt`, the request's timeout. */
  poll(now: Millis, node: NodeId, lane: MarkedLane, dueAt: Millis): LaneStatus;
}

/** The replica state of each local partition. */
export interface ReplicaStateView {
  of(partition: Partition): ReplicaStatus;
}

/** A partition with missing local data, which anti-entropy with each of `peers` must restore. */
export interface PendingRebuild {
  readonly partition: Partition;
  /** Only anti-entropy exchanges that began at or after this time count towards the rebuild. */
  readonly since: Millis;
  readonly peers: readonly NodeId[];
}

/** A rebuild that cannot copy from some live owner, until that owner has promised a new ballot. */
export interface UnfencedRebuild {
  readonly partition: Partition;
  /** The owners to fence besides those in the local data centre. */
  readonly sources: readonly NodeId[];
  recordFence(peer: NodeId, now: Millis): void;
}

/** Lets anti-entropy list rebuilding partitions and report completed exchanges. */
export interface RebuildView extends ReplicaStateView {
  pendingRebuilds(): Iterable<PendingRebuild>;
  recordExchange(partition: Partition, peer: NodeId, begunAt: Millis): void;
}

/** Tracks which nodes have all the data of a partition. */
export interface CompletenessView {
  /**
   * True if `node` recently reported, under the current ring, that it has all of the partition's
   * data. For a former owner, true if it reported that it has handed that data over.
   */
  isComplete(now: Millis, node: NodeId, partition: Partition): boolean;
  queryCompleteness(node: NodeId, partitions: readonly Partition[]): void;
}
