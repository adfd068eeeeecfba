/** The causes for which a node is unhealthy, and what the other state machines may ask about them. */
import type { Millis, NodeId } from "./ids.ts";

/** In wire order. */
export const healthCauses = [
  /** It reaches some peer only through a third node. */
  "partly-connected",
  /** It works again, and waits for the end of its hold-down. */
  "recovering",
  "slow-disk",
  /** Its process pauses, or its round trips to all peers are long. */
  "slow-node",
  /** Requests queue on its connections. */
  "slow-link",
  /** Like `recovering`, after repeated outages. */
  "flapping",
  "stalled-disk",
  "unresponsive",
  /** It reaches several peers of its data centre only through a third node, and so may lack a quorum. */
  "poorly-connected",
] as const;

export type HealthCause = (typeof healthCauses)[number];

/** `cut-off`: it is poorly connected, and reaches no majority of the key's owners. */
type OwnerState = "rebuilding" | "cut-off" | "stopping";

/** Of a key's owners, the first with the lowest rank applies its updates. A healthy node has rank 0. */
export const ranks: Readonly<Record<HealthCause | OwnerState, number>> = {
  "partly-connected": 0,
  recovering: 1,
  "slow-disk": 2,
  "slow-node": 2,
  "slow-link": 2,
  flapping: 3,
  "poorly-connected": 3,
  rebuilding: 4,
  "cut-off": 5,
  stopping: 6,
  "stalled-disk": 7,
  unresponsive: 8,
};

/** Minimum latency reported for a stalled or unhealthy peer, so that it is queried last. */
export const stalledLatencyMs = 1_000;

export function rankOfCause(cause: HealthCause | undefined): number {
  return cause === undefined ? 0 : ranks[cause];
}

export function isDiskCause(cause: HealthCause | undefined): boolean {
  return cause === "slow-disk" || cause === "stalled-disk";
}

export function needsRelay(cause: HealthCause | null | undefined): boolean {
  return cause === "partly-connected" || cause === "poorly-connected";
}

/** What a node tells one peer in each ping and pong. */
export interface HealthReport {
  /** With `sequence`, orders the sender's reports. */
  readonly started: Millis;
  readonly sequence: number;
  /** The sender's verdict on itself. */
  readonly cause: HealthCause | undefined;
  /** The sender's recent times, with which the receiver compares its own. */
  readonly latencyMs: Millis;
  readonly diskMs: Millis;
  /** The peers whose replies to the sender are overdue. */
  readonly missing: readonly NodeId[];
  /** Those of the receiver's missing peers that the sender reaches. */
  readonly reached: readonly { readonly node: NodeId; readonly cause: HealthCause | undefined }[];
  /** True if the receiver's messages do not arrive. */
  readonly isSilent: boolean;
  /** How often the sender has lost contact with the receiver. */
  readonly contactLosses: number;
  /** For how long the receiver must not lead, because of its outages. */
  readonly holdDownMs: Millis;
  readonly isFlapping: boolean;
  /** True if the sender's requests queue on the link to the receiver, but not on its other links. */
  readonly isCongested: boolean;
  /** The `clock` of the receiver's latest probe, or 0. */
  readonly probeClock: Millis;
}

export interface HealthView {
  /** Undefined for a healthy node. */
  causeOf(node: NodeId): HealthCause | undefined;
  /** The rank of the node's cause. Always 0 until every member exchanges verdicts. */
  rankOf(node: NodeId): number;
  /** True for a live member that gets this node's messages and answers them. */
  isResponsive(node: NodeId): boolean;
  /** False if a call should not wait for the node when the other nodes suffice. */
  isAwaited(node: NodeId): boolean;
  /** Returns a peer that reaches the node, if this one does not. */
  relayFor(node: NodeId): NodeId | undefined;
  /** True if `from` gets no replies from `to`, and this node has heard from `to` since it learned that. */
  isRelay(from: NodeId, to: NodeId): boolean;
  /** False if `from` is known to get no replies from `to`. */
  reaches(from: NodeId, to: NodeId): boolean;
  /** Records that a reply is due. Returns how long the node has been silent. */
  expectReply(now: Millis, node: NodeId): Millis;
  /** The round trip of the latest ping. */
  roundTripMs(node: NodeId): Millis | undefined;
  /** The peers that this node reaches only through a relay. */
  unreachablePeers(): readonly NodeId[];
  /** How long requests queue on the way to a peer in this data centre. */
  sendDelayMs(node: NodeId): Millis;
  /** The peers to which requests have queued for several seconds. */
  congestedPeers(): readonly NodeId[];
  /**
   * How long a reply may take because this node is overloaded, or 0. Timeouts that cause more requests
   * wait at least this long, or that work would keep the cluster overloaded.
   */
  readonly overloadMs: Millis;
  /** The latency of a request that round trips and waits for a core explain, and syncs if it needs a disk. */
  baseLatencyMs(needs: "disk" | "memory"): Millis;
  /** The time that a write may need on this node's disk: a running sync, and its own. */
  readonly commitMs: Millis;
  /** True if this node's last two timed writes were slow, whatever those of its peers were. */
  readonly hasSlowSyncs: boolean;
  /** Rises whenever another owner may have taken over from this node unnoticed. */
  readonly contactVersion: number;
}

/**
 * Whether a reply of the node would be late or never come. Unlike `isAwaited`, this ignores a
 * hold-down and a handover, which concern only the choice of a leader.
 */
export function repliesLate(health: HealthView, node: NodeId, needs: "disk" | "memory"): boolean {
  const cause = health.causeOf(node);
  if (!health.isResponsive(node) || cause === "slow-node" || cause === "slow-link") return true;
  return needs === "disk" && isDiskCause(cause);
}
