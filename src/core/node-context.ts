/** What the machines of a node may ask of each other: three narrow, read-only views. */
import type { Millis, NodeId, Partition } from "./base/ids.ts";
import type { Standing } from "./messages.ts";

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
