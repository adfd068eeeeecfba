/** The context shared by the state machines of a node, and their views of each other. */

import type { Failed } from "./base/failure.ts";
import type { Millis, NodeId, Partition } from "./base/ids.ts";
import type { Random } from "./base/random.ts";
import type { Out } from "./events.ts";
import type { Standing } from "./messages.ts";
import type { RingView } from "./ring/ring.ts";
import type { RingState } from "./ring/ring-state.ts";

/** Created once per node. Each state machine extends it with its own dependencies. */
export interface NodeContext {
  readonly self: NodeId;
  /** Start time of this process. Increases with each restart. */
  readonly started: Millis;
  readonly out: Out;
  readonly random: Random;
  readonly liveness: LivenessView;
  /** Returns the ring of the installed epoch. */
  readonly ring: () => RingView;
  /** Returns the start time of a member's process, as last reported by gossip. */
  readonly startedOf: (node: NodeId) => Millis | undefined;
  /** Returns the fraction of time available to background work, in (0, 1]. */
  readonly share: () => number;
}

/** Computes the next ring from the current one, or rejects the change. */
export type RingChange = (state: RingState) => RingState | Failed;

/** Submits a ring change to consensus. */
export type Propose = (
  now: Millis,
  change: RingChange,
  done: (outcome: RingState | Failed) => void,
  timeoutMs: Millis,
) => void;

/** Who answers, in this node's own judgement. The node itself is always live. */
export interface LivenessView {
  isLive(node: NodeId): boolean;
  /**
   * A running mean of how long answers take, in milliseconds; 1 when nothing is known. Of a node
   * that is being filled more than of any other.
   */
  latencyMs(node: NodeId): number;
  /** What one answer more took, or that none came within its time. Also evidence of life. */
  answered(node: NodeId, now: number, tookMs: number): void;
  /**
   * What was asked of it then takes unusually long. True when it has said nothing to anybody since:
   * until it speaks again, it counts as the slowest of all.
   */
  late(node: NodeId, askedAt: number): boolean;
  missed(node: NodeId, now: number): void;
}

/** How far this node's own copies may be believed. */
export interface StandingView {
  of(partition: Partition): Standing;
}

/** A partition that is being filled, and the owners it has yet to be compared with. */
export interface Filling {
  readonly partition: Partition;
  /** Comparisons count that began then or later. */
  readonly since: Millis;
  readonly peers: readonly NodeId[];
}

/** What filling needs of the exchange, and tells it. */
export interface FillingView extends StandingView {
  fillings(): Iterable<Filling>;
  visited(partition: Partition, peer: NodeId, begunAt: Millis): void;
}
