/**
 * Tracks which peers are reachable, using this node's own probes, requests and connections.
 * Liveness affects request routing, never ownership. A silent peer is suspected only if a reply is
 * outstanding, because most pairs of nodes in a large cluster rarely exchange messages. A suspect
 * is marked down once a second node cannot reach it either.
 */
import { stalledLatencyMs } from "../base/health.ts";
import type { Millis, NodeId } from "../base/ids.ts";
import type { LivenessView } from "../node-context.ts";
import { PhiAccrualDetector } from "./phi-accrual.ts";

const tuning = {
  /** A peer becomes suspect when phi exceeds this value and its silence exceeds `silenceMs`. */
  phiMax: 8,
  /**
   * Minimum time without a message before a peer becomes suspect. It is long enough to tolerate an
   * event-loop stall. The timeout grows by `latencyFactor` times the peer's mean latency, up to
   * twice this value.
   */
  silenceMs: 3_000,
  latencyFactor: 4,
  /** Maximum idle time before an unanswered request that counts towards suspecting the peer. */
  priorSilenceMs: 1_000,
  /** Maximum past idle time that counts towards suspecting a peer that other nodes suspect. */
  reportedSilenceMs: 2_000,
  /** After this many consecutive request timeouts, a peer is suspected in 1/3 of the usual time. */
  consecutiveTimeoutsMax: 8,
  /** A peer that failed this many times in a minute stays suspect for at least `flapPauseMs`. */
  flapsMax: 6,
  flapPauseMs: 3_000,
} as const;

/** `suspect`: unreachable from this node. `down`: a second observer cannot reach it either. */
export type PeerState = "live" | "suspect" | "down";

const minuteMs = 60_000;
/** Weight of the newest sample in the moving average of latency. */
const latencySmoothing = 0.1;
/** Added to the latency of a rebuilding node, so that complete replicas are queried first. */
const rebuildingPenaltyMs = 500;

class Peer {
  state: PeerState = "suspect";
  /** Whether all outbound lanes are open. Undefined until the first connection attempt ends. */
  isLinkUp: boolean | undefined;
  /** A message has arrived since the link last went down, or since this node started. */
  hasSentMessage = false;
  lastMessageAt: Millis = 0;
  /** Time from which the suspicion timeout is measured; undefined if no reply is outstanding. */
  silentSince: Millis | undefined;
  consecutiveTimeouts = 0;
  /** A reply is overdue, and the peer has sent nothing since the request. */
  isStalled = false;
  latencyMs = 1;
  readonly phi = new PhiAccrualDetector();
  readonly failureTimes: Millis[] = [];
}

export class Liveness implements LivenessView {
  readonly #self: NodeId;
  readonly #peers = new Map<NodeId, Peer>();
  /** Nodes that are queried last because they are rebuilding. See `updateRebuilding`. */
  readonly #rebuildingNodes = new Set<NodeId>();
  /** Nodes that are queried last because of their health, in this order. */
  passedOver: readonly NodeId[] = [];
  #hasStateChanged = false;
  #version = 0;

  constructor(self: NodeId) {
    this.#self = self;
  }

  /**
   * Treats new members as live, so that a node can serve requests right after it starts. A failed
   * connection makes the peer suspect immediately.
   */
  registerPeers(nodes: readonly NodeId[], now: Millis): void {
    for (const node of nodes) {
      if (node === this.#self) continue;
      const peer = this.#getOrAddPeer(node);
      // A link or a report can name a joining node before the ring does.
      const hasFailed = peer.isLinkUp === false || peer.failureTimes.length > 0;
      if (peer.state !== "suspect" || hasFailed) continue;
      peer.state = "live";
      this.#version += 1;
      peer.lastMessageAt = now;
      peer.silentSince = now;
    }
  }

  /** Changes whenever `isLive` changes for any node. */
  get version(): number {
    return this.#version;
  }

  isLive(node: NodeId): boolean {
    return node === this.#self || this.#peers.get(node)?.state === "live";
  }

  /** True if the node is live and has working connections in both directions. */
  isConnected(node: NodeId): boolean {
    if (node === this.#self) return true;
    const peer = this.#peers.get(node);
    return peer?.state === "live" && peer.isLinkUp === true && peer.hasSentMessage;
  }

  /** True if this node's connections to the peer are open, whether or not the peer replies. */
  isLinkUp(node: NodeId): boolean {
    return this.#peers.get(node)?.isLinkUp === true;
  }

  stateOf(node: NodeId): PeerState {
    return node === this.#self ? "live" : (this.#peers.get(node)?.state ?? "suspect");
  }

  meanLatencyMs(node: NodeId): number {
    // The local node needs no network round trip. Assume 1 ms for an unknown peer.
    return this.#peers.get(node)?.latencyMs ?? (node === this.#self ? 0 : 1);
  }

  latencyMs(node: NodeId): number {
    const peer = this.#peers.get(node);
    if (peer === undefined) return this.meanLatencyMs(node);
    const isRebuilding = node !== this.#self && this.#rebuildingNodes.has(node);
    const estimate = isRebuilding ? peer.latencyMs + rebuildingPenaltyMs : peer.latencyMs;
    const position = node === this.#self ? 0 : this.passedOver.indexOf(node) + 1;
    if (position === 0 && !peer.isStalled) return estimate;
    return Math.max(stalledLatencyMs + position, estimate);
  }

  /**
   * Marks a node as rebuilding when it lacks more than half of its partitions. Clears the mark when
   * it lacks fewer than one eighth. Returns true if the mark changed.
   *
   * Coordinators and clients query marked nodes last, which lowers latency during a join. A marked
   * node is busy with transfers, and querying it often costs a second request to another replica.
   *
   * During a leave, each remaining node takes over only a few partitions and so is not marked.
   * Marking all those nodes would send every request to the leaving node.
   */
  updateRebuilding(node: NodeId, missing: number, held: () => number): boolean {
    if (missing === 0 || 8 * missing < held()) return this.#rebuildingNodes.delete(node);
    if (this.#rebuildingNodes.has(node) || 2 * missing <= held()) return false;
    this.#rebuildingNodes.add(node);
    return true;
  }

  isRebuilding(node: NodeId): boolean {
    return this.#rebuildingNodes.has(node);
  }

  rebuildingNodes(): readonly NodeId[] {
    return [...this.#rebuildingNodes].sort((a, b) => a - b);
  }

  recordReply(node: NodeId, now: Millis, tookMs: number): void {
    const peer = this.#getOrAddPeer(node);
    peer.latencyMs += latencySmoothing * (tookMs - peer.latencyMs);
    if (node !== this.#self) this.onMessage(node, now);
  }

  /** Records an overdue reply. Returns true if the peer has sent nothing since `askedAt`. */
  recordSlowRequest(node: NodeId, askedAt: Millis): boolean {
    if (node === this.#self) return false;
    const peer = this.#getOrAddPeer(node);
    // A peer is stalled only if it has sent nothing since the request. A peer that is merely slow
    // is still ranked by its mean latency.
    peer.isStalled = peer.lastMessageAt < askedAt;
    return peer.isStalled;
  }

  recordTimeout(node: NodeId, now: Millis): void {
    if (node === this.#self) return;
    this.onRequestSent(node, now);
    this.#getOrAddPeer(node).consecutiveTimeouts += 1;
  }

  /** Starts the peer's suspicion timeout, unless a reply is already outstanding. */
  onRequestSent(node: NodeId, now: Millis): void {
    const peer = this.#getOrAddPeer(node);
    if (peer.silentSince !== undefined) return;
    peer.silentSince = Math.max(peer.lastMessageAt, now - tuning.priorSilenceMs);
    // Exclude idle time from the phi detector, or rarely probed peers would be suspected sooner.
    peer.phi.resetSilence(now - tuning.priorSilenceMs);
  }

  /** Shortens the suspicion timeout of a peer that other nodes already suspect. */
  onSuspectReported(node: NodeId, now: Millis): void {
    const peer = this.#getOrAddPeer(node);
    const since = Math.max(peer.lastMessageAt, now - tuning.reportedSilenceMs);
    peer.silentSince = Math.min(peer.silentSince ?? since, since);
  }

  /** Returns the peers from which this node is waiting for a reply. */
  awaitedPeers(): readonly NodeId[] {
    const found: NodeId[] = [];
    for (const [node, peer] of this.#peers) if (peer.silentSince !== undefined) found.push(node);
    return found;
  }

  /** Records a message received directly from the peer. */
  onMessage(node: NodeId, now: Millis): void {
    const peer = this.#getOrAddPeer(node);
    peer.lastMessageAt = now;
    peer.silentSince = undefined;
    peer.consecutiveTimeouts = 0;
    peer.isStalled = false;
    peer.hasSentMessage = true;
    // Messages arrive on the peer's own connections. Without an outbound link, requests to the peer
    // would be dropped.
    if (peer.state !== "live" && peer.isLinkUp !== false) this.#markLive(peer, now);
  }

  /** Records a probe reply. The phi detector samples only probes, because they are periodic. */
  onProbeReply(node: NodeId, now: Millis, tookMs: number): void {
    this.#getOrAddPeer(node).phi.recordArrival(now);
    this.recordReply(node, now, tookMs);
  }

  linkChanged(node: NodeId, up: boolean, now: Millis): void {
    const peer = this.#getOrAddPeer(node);
    peer.isLinkUp = up;
    if (up) {
      peer.lastMessageAt = now;
      peer.silentSince = now;
      peer.isStalled = false;
      peer.phi.resetSilence(now);
      if (peer.state !== "live" && peer.hasSentMessage) this.#markLive(peer, now);
    } else {
      peer.hasSentMessage = false;
      if (peer.state === "live") this.#markSuspect(peer, now);
    }
  }

  tick(now: Millis): void {
    for (const peer of this.#peers.values()) {
      if (peer.state !== "live" || peer.silentSince === undefined) continue;
      const { silenceMs, latencyFactor, phiMax, consecutiveTimeoutsMax } = tuning;
      const silence = now - peer.silentSince;
      const timeoutMs = silenceMs + Math.min(silenceMs, latencyFactor * peer.latencyMs);
      const isPhiExceeded = (): boolean =>
        !peer.phi.hasEnoughSamples || peer.phi.valueAt(now) > phiMax;
      // Early suspicion reroutes requests. With no other live peer it would only fail them, for
      // example if one of three nodes stalls for a second while another restarts.
      const hasMissedTooMany =
        peer.consecutiveTimeouts >= consecutiveTimeoutsMax &&
        silence > timeoutMs / 3 &&
        this.#hasOtherLivePeer(peer);
      if ((silence > timeoutMs && isPhiExceeded()) || hasMissedTooMany)
        this.#markSuspect(peer, now);
    }
  }

  /** Restarts all suspicion timeouts after a local stall, which may have left replies unread. */
  resetSilence(now: Millis): void {
    for (const peer of this.#peers.values()) {
      peer.lastMessageAt = Math.max(peer.lastMessageAt, now);
      if (peer.silentSince !== undefined) peer.silentSince = now;
      peer.consecutiveTimeouts = 0;
      peer.isStalled = false;
      peer.phi.resetSilence(now);
    }
  }

  /** Marks a suspect as down, once a second node agrees or there is no other node to ask. */
  confirmDown(node: NodeId): void {
    const peer = this.#getOrAddPeer(node);
    if (peer.state !== "suspect") return;
    peer.state = "down";
    this.#hasStateChanged = true;
  }

  /** Reverts `down` to `suspect` because another node can reach the peer. */
  refuteDown(node: NodeId): void {
    const peer = this.#getOrAddPeer(node);
    if (peer.state !== "down") return;
    peer.state = "suspect";
    this.#hasStateChanged = true;
  }

  suspects(): readonly NodeId[] {
    const found: NodeId[] = [];
    for (const [node, peer] of this.#peers) if (peer.state !== "live") found.push(node);
    return found.sort((a, b) => a - b);
  }

  get hasChanged(): boolean {
    return this.#hasStateChanged;
  }

  /** Returns true if any peer's state changed since the last call. */
  takeChanged(): boolean {
    const changed = this.#hasStateChanged;
    this.#hasStateChanged = false;
    return changed;
  }

  #hasOtherLivePeer(peer: Peer): boolean {
    return [...this.#peers.values()].some((other) => other !== peer && other.state === "live");
  }

  #markSuspect(peer: Peer, now: Millis): void {
    peer.state = "suspect";
    this.#version += 1;
    peer.failureTimes.push(now);
    while (peer.failureTimes[0] !== undefined && peer.failureTimes[0] < now - minuteMs)
      peer.failureTimes.shift();
    this.#hasStateChanged = true;
  }

  #markLive(peer: Peer, now: Millis): void {
    const { flapsMax, flapPauseMs } = tuning;
    const last = peer.failureTimes.at(-1);
    const isFlapping = peer.failureTimes.length >= flapsMax;
    if (isFlapping && last !== undefined && now - last < flapPauseMs) return;
    peer.state = "live";
    this.#version += 1;
    this.#hasStateChanged = true;
  }

  #getOrAddPeer(node: NodeId): Peer {
    let peer = this.#peers.get(node);
    if (peer === undefined) {
      peer = new Peer();
      this.#peers.set(node, peer);
    }
    return peer;
  }
}
