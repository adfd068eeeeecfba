/**
 * Tracks which peers are reachable, from this node's own probes, requests and connections. Liveness
 * affects request routing, never ownership. Silence counts only after a request, because most pairs
 * of nodes in a large cluster rarely talk. A suspect is marked down once a second observer agrees.
 */
import type { Millis, NodeId } from "../base/ids.ts";
import type { LivenessView } from "../node-context.ts";
import { Phi } from "./phi-accrual.ts";

const tuning = {
  /** A peer becomes suspect when phi exceeds this value and its silence exceeds `silenceMs`. */
  phiMax: 8,
  /**
   * Minimum silence, long enough to tolerate an event-loop stall on the peer. For slow links it is
   * extended by `latencyFactor` times the mean latency, to at most twice its value.
   */
  silenceMs: 3_000,
  latencies: 4,
  /** Limit on how much silence before the first unanswered request counts against the peer. */
  unaskedMs: 1_000,
  /** Replaces `priorSilenceMs` if other nodes already suspect the peer. */
  doubtedMs: 2_000,
  /** After this many consecutive timeouts, a third of the usual silence makes a peer suspect. */
  missesMax: 8,
  /** A peer that failed this many times in a minute stays suspect for at least `flapPauseMs`. */
  flapsMax: 6,
  flapPauseMs: 3_000,
} as const;

/** `suspect`: unreachable from this node. `down`: a second observer cannot reach it either. */
export type PeerState = "live" | "suspect" | "down";

const minuteMs = 60_000;
/** Weight of the newest sample in the moving average of latency. */
const latencyShare = 0.1;
/** Minimum latency reported for a stalled peer, so that it is queried last. */
const muteLatencyMs = 1_000;
/** Added to the latency of a rebuilding node, so that complete replicas are queried first. */
const fillingMs = 500;

class Peer {
  state: PeerState = "suspect";
  heardAt: Millis = 0;
  /** Start of the current silence; undefined if no reply is outstanding. */
  silentSince: Millis | undefined;
  misses = 0;
  /** A reply is overdue, and the peer has sent nothing since the request. */
  isMute = false;
  latencyMs = 1;
  readonly phi = new Phi();
  readonly fallsAt: Millis[] = [];
}

export class Liveness implements LivenessView {
  readonly #self: NodeId;
  readonly #peers = new Map<NodeId, Peer>();
  /** Nodes that are queried last because they are rebuilding. See `updateRebuilding`. */
  readonly #filling = new Set<NodeId>();
  #changed = false;

  constructor(self: NodeId) {
    this.#self = self;
  }

  /**
   * Treats new members as live, so that a node can serve requests right after it starts. A failed
   * connection makes the peer suspect immediately.
   */
  expect(nodes: readonly NodeId[], now: Millis): void {
    for (const node of nodes) {
      if (node === this.#self || this.#peers.has(node)) continue;
      const peer = this.#peer(node);
      peer.state = "live";
      peer.heardAt = now;
      peer.silentSince = now;
    }
  }

  isLive(node: NodeId): boolean {
    return node === this.#self || this.#peers.get(node)?.state === "live";
  }

  stateOf(node: NodeId): PeerState {
    return node === this.#self ? "live" : (this.#peers.get(node)?.state ?? "suspect");
  }

  latencyMs(node: NodeId): number {
    const peer = this.#peers.get(node);
    // The local node needs no network round trip. Unknown peers tie at 1 ms.
    if (peer === undefined) return node === this.#self ? 0 : 1;
    const isFilling = node !== this.#self && this.#filling.has(node);
    const usual = isFilling ? peer.latencyMs + fillingMs : peer.latencyMs;
    return peer.isMute ? Math.max(muteLatencyMs, usual) : usual;
  }

  /**
   * Marks a node as rebuilding when it lacks more than half of its partitions, and clears the mark
   * below one eighth. Returns true if the mark changed.
   *
   * Coordinators and clients query marked nodes last. This lowers latency during a join: requests
   * avoid a node that is busy with transfers, and the extra round trip to a complete replica.
   *
   * The threshold excludes nodes that take over a few partitions during a leave. Marking them all
   * would send every request to the leaving node.
   */
  fills(node: NodeId, lacking: number, held: () => number): boolean {
    if (lacking === 0 || 8 * lacking < held()) return this.#filling.delete(node);
    if (this.#filling.has(node) || 2 * lacking <= held()) return false;
    this.#filling.add(node);
    return true;
  }

  filling(): readonly NodeId[] {
    return [...this.#filling].sort((a, b) => a - b);
  }

  recordReply(node: NodeId, now: Millis, tookMs: number): void {
    const peer = this.#peer(node);
    peer.latencyMs += latencyShare * (tookMs - peer.latencyMs);
    if (node !== this.#self) this.heard(node, now);
  }

  recordSlowRequest(node: NodeId, askedAt: Millis): boolean {
    if (node === this.#self) return false;
    const peer = this.#peer(node);
    // A peer that is slow but still sends messages is not stalled. Its mean latency ranks it.
    peer.isMute = peer.heardAt < askedAt;
    return peer.isMute;
  }

  recordTimeout(node: NodeId, now: Millis): void {
    if (node === this.#self) return;
    this.asked(node, now);
    this.#peer(node).misses += 1;
  }

  /** Starts timing the peer's silence, unless a reply is already outstanding. */
  asked(node: NodeId, now: Millis): void {
    const peer = this.#peer(node);
    if (peer.silentSince !== undefined) return;
    const { unaskedMs } = tuning;
    peer.silentSince = Math.max(peer.heardAt, now - unaskedMs);
    // Idle time must not raise phi, or rarely probed peers would be suspected sooner.
    peer.phi.forgive(now - unaskedMs);
  }

  /** Shortens the wait for a peer that other nodes already suspect. */
  doubted(node: NodeId, now: Millis): void {
    const peer = this.#peer(node);
    const since = Math.max(peer.heardAt, now - tuning.doubtedMs);
    peer.silentSince = Math.min(peer.silentSince ?? since, since);
  }

  /** Returns the peers that have sent nothing since a probe or request to them. */
  owing(): readonly NodeId[] {
    const found: NodeId[] = [];
    for (const [node, peer] of this.#peers) if (peer.silentSince !== undefined) found.push(node);
    return found;
  }

  /** Records a message received directly from the peer. */
  heard(node: NodeId, now: Millis): void {
    const peer = this.#peer(node);
    peer.heardAt = now;
    peer.silentSince = undefined;
    peer.misses = 0;
    peer.isMute = false;
    if (peer.state !== "live") this.#revive(peer, now);
  }

  /** Only probe replies feed the phi detector, because they arrive at regular intervals. */
  probed(node: NodeId, now: Millis, tookMs: number): void {
    this.#peer(node).phi.arrived(now);
    this.recordReply(node, now, tookMs);
  }

  linkChanged(node: NodeId, up: boolean, now: Millis): void {
    const peer = this.#peer(node);
    if (up) {
      peer.heardAt = now;
      peer.silentSince = now;
      peer.isMute = false;
      peer.phi.forgive(now);
    } else if (peer.state === "live") this.#suspect(peer, now);
  }

  tick(now: Millis): void {
    for (const peer of this.#peers.values()) {
      if (peer.state !== "live" || peer.silentSince === undefined) continue;
      const { silenceMs, latencies, phiMax, missesMax } = tuning;
      const silence = now - peer.silentSince;
      const patience = silenceMs + Math.min(silenceMs, latencies * peer.latencyMs);
      const isOdd = (): boolean => !peer.phi.hasLearnt || peer.phi.at(now) > phiMax;
      const hasMissedTooMany = peer.misses >= missesMax && silence > patience / 3;
      if ((silence > patience && isOdd()) || hasMissedTooMany) this.#suspect(peer, now);
    }
  }

  /** Called after a local stall, when replies may have arrived but not yet been read. */
  forgive(now: Millis): void {
    for (const peer of this.#peers.values()) {
      peer.heardAt = Math.max(peer.heardAt, now);
      if (peer.silentSince !== undefined) peer.silentSince = now;
      peer.misses = 0;
      peer.isMute = false;
      peer.phi.forgive(now);
    }
  }

  /** Called when a second observer cannot reach the suspect, or when no observer is available. */
  confirmDown(node: NodeId): void {
    const peer = this.#peer(node);
    if (peer.state !== "suspect") return;
    peer.state = "down";
    this.#changed = true;
  }

  /** Reverts `down` to `suspect` because another node can reach the peer. */
  doubtDown(node: NodeId): void {
    const peer = this.#peer(node);
    if (peer.state !== "down") return;
    peer.state = "suspect";
    this.#changed = true;
  }

  suspects(): readonly NodeId[] {
    const found: NodeId[] = [];
    for (const [node, peer] of this.#peers) if (peer.state !== "live") found.push(node);
    return found.sort((a, b) => a - b);
  }

  forget(node: NodeId): void {
    this.#peers.delete(node);
    this.#filling.delete(node);
  }

  /** Returns true if any peer's state changed since the last call. */
  takeChanged(): boolean {
    const changed = this.#changed;
    this.#changed = false;
    return changed;
  }

  #suspect(peer: Peer, now: Millis): void {
    peer.state = "suspect";
    peer.fallsAt.push(now);
    while (peer.fallsAt[0] !== undefined && peer.fallsAt[0] < now - minuteMs) peer.fallsAt.shift();
    this.#changed = true;
  }

  #revive(peer: Peer, now: Millis): void {
    const { flapsMax, flapPauseMs } = tuning;
    const last = peer.fallsAt.at(-1);
    const flaps = peer.fallsAt.length >= flapsMax;
    if (flaps && last !== undefined && now - last < flapPauseMs) return;
    peer.state = "live";
    this.#changed = true;
  }

  #peer(node: NodeId): Peer {
    let peer = this.#peers.get(node);
    if (peer === undefined) {
      peer = new Peer();
      this.#peers.set(node, peer);
    }
    return peer;
  }
}
