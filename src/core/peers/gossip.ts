/**
 * Gossip and probing. Once a second, a node increments its heartbeat and runs a push-pull exchange
 * with a random peer. Heartbeats carry each member's epoch, hint count and suspects. The node also
 * pings its neighbours, a few random peers and every suspect.
 */

import type { Millis, NodeId } from "../base/ids.ts";
import type { GossipMessage, Heartbeat, MessageOf } from "../messages.ts";
import type { NodeContext } from "../node-context.ts";
import { currentMemberIds, type RingState } from "../ring/ring-state.ts";
import { ClockSkew } from "./clock-skew.ts";
import type { Health } from "./health.ts";
import { Heartbeats } from "./heartbeats.ts";
import type { Liveness } from "./liveness.ts";
import { PeerClocks } from "./peer-clocks.ts";

export const gossipDefaults = {
  gossipMs: 1_000,
  probeMs: 1_000,
  /** Number of peers that are always probed: those that follow this node in ID order. */
  neighbours: 4,
  randomProbes: 2,
  /** Limit on heartbeats per message. */
  heartbeatsMax: 128,
  /** Number of peers that are asked whether they can reach a suspect. */
  indirectProbes: 2,
  /** A gap between ticks above this value means a local stall. All suspicion timeouts restart. */
  stallMs: 500,
} as const;

const pendingProbesPerPeerMax = 8;

export interface GossipDeps extends NodeContext {
  readonly liveness: Liveness;
  /** Health verdicts travel in the pings and pongs. */
  readonly pings: Pick<Health, "reportFor" | "watchedPeers" | "onPingSent" | "onPong">;
  /** Returns the number of hints and of rebuilding replicas, to publish in the heartbeat. */
  report(): { readonly hints: number; readonly rebuilding: number };
  /** Returns the highest heartbeat counter that this node may gossip; 0 forbids any heartbeat. */
  heartbeatMax(): number;
  /** Called when a member's new heartbeat arrives, either directly or through another node. */
  onHeartbeat(heartbeat: Heartbeat, now: Millis): void;
}

interface IndirectProbe {
  readonly sentAt: Millis;
  isAnswered: boolean;
}

export class Gossip {
  readonly clockSkew: ClockSkew;
  readonly peerClocks: PeerClocks;
  /** Peers whose last pong had no wall-clock time, which every release from 0.3.0 sends. */
  readonly #olderPeers = new Set<NodeId>();
  readonly #deps: GossipDeps;
  readonly #heartbeats = new Heartbeats(gossipDefaults.heartbeatsMax);
  /** Unanswered probes by peer. Several can be in flight on a slow link. */
  readonly #pendingProbes = new Map<NodeId, { sequence: number; at: Millis }[]>();
  readonly #indirectProbes = new Map<NodeId, IndirectProbe>();
  /** The ring that `registerPeers` processed last. */
  #registeredRing: RingState | undefined;
  #probeSequence = 0;
  #heartbeatCounter = 0;
  #nextGossipAt: Millis = 0;
  #nextProbeAt: Millis = 0;

  constructor(deps: GossipDeps) {
    this.#deps = deps;
    this.clockSkew = new ClockSkew(deps);
    this.peerClocks = new PeerClocks(deps);
  }

  get heartbeat(): number {
    return this.#heartbeatCounter;
  }

  heartbeatOf(node: NodeId): Heartbeat | undefined {
    return node === this.#deps.self ? this.#ownHeartbeat() : this.#heartbeats.of(node);
  }

  receive(now: Millis, from: NodeId, message: GossipMessage): void {
    const { effects, self } = this.#deps;
    switch (message.kind) {
      case "gossip": {
        const own = this.#publishableHeartbeat();
        const newer = this.#heartbeats.selectForReply(message.heartbeats, own);
        this.#mergeHeartbeats(message.heartbeats, from, now);
        effects.send(from, { kind: "gossip-reply", heartbeats: newer });
        return;
      }
      case "gossip-reply":
        this.#mergeHeartbeats(message.heartbeats, from, now);
        return;
      case "ping": {
        const wallTime = Math.max(0, Math.round(this.#deps.wallTime(now)));
        const [{ sequence }, health] = [message, this.#deps.pings.reportFor(from)];
        effects.send(from, { kind: "pong", sequence, wallTime, clock: now, health });
        return;
      }
      case "pong":
        this.#onPong(from, message, now);
        return;
      case "ping-for":
        // Indirect probe: answer from the local failure detector, without pinging `target`.
        if (message.target === self || this.#deps.liveness.isLive(message.target)) {
          effects.send(from, { ...message, kind: "pong-for" });
        }
        return;
      case "pong-for": {
        const indirect = this.#indirectProbes.get(message.target);
        if (indirect !== undefined) indirect.isAnswered = true;
        this.#deps.liveness.refuteDown(message.target);
        return;
      }
    }
  }

  /** Registers new members with `Liveness`, which initially treats them as live. */
  registerPeers(now: Millis): void {
    const { state } = this.#deps.ring();
    if (state === this.#registeredRing) return;
    this.#registeredRing = state;
    this.#deps.liveness.registerPeers(this.#peers(), now);
  }

  tick(now: Millis): void {
    const { liveness } = this.#deps;
    this.registerPeers(now);
    if (this.#deps.loop.tickGapMs > gossipDefaults.stallMs) liveness.resetSilence(now);
    liveness.tick(now);
    if (now >= this.#nextProbeAt) {
      this.#nextProbeAt = now + gossipDefaults.probeMs;
      this.#sendProbes(now);
    }
    this.#confirmSuspects(now);
    if (now >= this.#nextGossipAt) {
      this.#nextGossipAt = now + gossipDefaults.gossipMs;
      this.#incrementHeartbeat();
      for (const peer of this.#pickGossipTargets()) this.#sendGossip(peer);
      this.#heartbeats.endRound();
    }
  }

  /** Gossips to up to three live peers without waiting for the next round. */
  gossipNow(): void {
    this.#incrementHeartbeat();
    const live = this.#peers().filter((peer) => this.#deps.liveness.isLive(peer));
    for (let i = 0; i < 3 && live.length > 0; i++) this.#sendGossip(this.#takeRandom(live));
  }

  /**
   * Sends this node's heartbeat to the other owners of its partitions. Call after `gossipNow` if its
   * rank as a first owner has changed: an owner with the old rank would run for leader against it.
   */
  notifyOwners(): void {
    const { self, effects, liveness } = this.#deps;
    const [ring, own] = [this.#deps.ring(), this.#publishableHeartbeat()];
    if (own === undefined) return;
    for (const peer of new Set(ring.heldPartitions().flatMap((one) => ring.localOwners(one))))
      if (peer !== self && liveness.isLive(peer))
        effects.send(peer, { kind: "gossip-reply", heartbeats: [own] });
  }

  #incrementHeartbeat(): void {
    this.#heartbeatCounter = Math.min(this.#heartbeatCounter + 1, this.#deps.heartbeatMax());
  }

  #sendGossip(peer: NodeId): void {
    const heartbeats = this.#heartbeats.selectForGossip(this.#publishableHeartbeat());
    this.#deps.effects.send(peer, { kind: "gossip", heartbeats });
  }

  #publishableHeartbeat(): Heartbeat | undefined {
    return this.#deps.heartbeatMax() > 0 ? this.#ownHeartbeat() : undefined;
  }

  #ownHeartbeat(): Heartbeat {
    const { self, started, liveness } = this.#deps;
    const epoch = this.#deps.ring().state.epoch;
    const suspects = liveness.suspects().filter((node) => this.#deps.ring().isMember(node));
    const heartbeat = this.#heartbeatCounter;
    return { node: self, started, heartbeat, epoch, ...this.#deps.report(), suspects };
  }

  #mergeHeartbeats(heartbeats: readonly Heartbeat[], from: NodeId, now: Millis): void {
    for (const heartbeat of heartbeats) {
      if (heartbeat.node === this.#deps.self) continue;
      if (this.#heartbeats.merge(heartbeat, from)) this.#deps.onHeartbeat(heartbeat, now);
    }
  }

  /** Picks one live peer, and occasionally an unreachable one in case it has recovered. */
  #pickGossipTargets(): readonly NodeId[] {
    const { liveness, random } = this.#deps;
    const peers = this.#peers();
    const live = peers.filter((peer) => liveness.isLive(peer));
    const unreachable = peers.filter((peer) => !liveness.isLive(peer));
    const partners: NodeId[] = [];
    if (live.length > 0) partners.push(this.#takeRandom(live));
    if (random.below(live.length + 1) < unreachable.length)
      partners.push(this.#takeRandom(unreachable));
    return partners;
  }

  #sendProbes(now: Millis): void {
    const { self, liveness, effects, pings } = this.#deps;
    const peers = this.#peers();
    const after = peers.filter((peer) => peer > self);
    const successors = [...after, ...peers.filter((peer) => peer < self)];
    const probed = new Set(successors.slice(0, gossipDefaults.neighbours));
    const others = successors.slice(gossipDefaults.neighbours);
    for (let i = 0; i < gossipDefaults.randomProbes && others.length > 0; i++)
      probed.add(this.#takeRandom(others));
    const reported = this.#reportedSuspects();
    for (const peer of [...liveness.suspects(), ...liveness.awaitedPeers(), ...reported]) {
      if (peers.includes(peer)) probed.add(peer);
    }
    for (const peer of [...this.clockSkew.skewedPeers(), ...pings.watchedPeers()]) probed.add(peer);
    for (const peer of probed) {
      if (reported.has(peer)) liveness.onSuspectReported(peer, now);
      liveness.onRequestSent(peer, now);
      this.#probeSequence += 1;
      const sent = this.#pendingProbes.get(peer) ?? [];
      sent.push({ sequence: this.#probeSequence, at: now });
      this.#pendingProbes.set(peer, sent.slice(-pendingProbesPerPeerMax));
      pings.onPingSent(peer);
      const health = pings.reportFor(peer);
      effects.send(peer, { kind: "ping", sequence: this.#probeSequence, health });
    }
  }

  /** Returns the nodes that live peers suspect. Ignores the stale reports of unreachable peers. */
  #reportedSuspects(): ReadonlySet<NodeId> {
    const { liveness } = this.#deps;
    const reported = new Set<NodeId>();
    for (const { node: observer, suspects } of this.#heartbeats.all()) {
      if (liveness.isLive(observer)) for (const node of suspects) reported.add(node);
    }
    return reported;
  }

  #onPong(from: NodeId, pong: MessageOf<"pong">, now: Millis): void {
    const { sequence, wallTime } = pong;
    const sent = this.#pendingProbes.get(from) ?? [];
    const probe = sent.find((one) => one.sequence === sequence);
    if (probe === undefined) return;
    const newer = sent.filter((one) => one.sequence > sequence);
    this.#pendingProbes.set(from, newer);
    this.#deps.liveness.onProbeReply(from, now, now - probe.at);
    this.#deps.pings.onPong(now, from, probe.at);
    this.peerClocks.onPong(now, from, pong, probe.at);
    if (wallTime !== undefined) this.clockSkew.onProbeReply(from, wallTime, probe.at, now);
    if (wallTime === undefined) this.#olderPeers.add(from);
    else this.#olderPeers.delete(from);
  }

  hasOlderPeers(): boolean {
    for (const peer of this.#olderPeers) if (this.#deps.ring().isMember(peer)) return true;
    return false;
  }

  /** Marks a suspect as down once a second observer cannot reach it either. */
  #confirmSuspects(now: Millis): void {
    const { liveness, effects } = this.#deps;
    const suspects = liveness.suspects();
    if (suspects.length + this.#indirectProbes.size === 0) return;
    const peers = this.#peers();
    for (const node of this.#indirectProbes.keys()) {
      if (!suspects.includes(node)) this.#indirectProbes.delete(node);
    }
    for (const node of suspects) {
      if (!peers.includes(node)) continue;
      const observers = peers.filter((peer) => peer !== node && liveness.isLive(peer));
      const agrees = (peer: NodeId) => this.#heartbeats.of(peer)?.suspects.includes(node);
      if (observers.length === 0 || observers.some(agrees)) {
        liveness.confirmDown(node);
        continue;
      }
      const indirect = this.#indirectProbes.get(node);
      if (indirect === undefined || now - indirect.sentAt > 2 * gossipDefaults.probeMs) {
        if (indirect !== undefined && !indirect.isAnswered) liveness.confirmDown(node);
        this.#indirectProbes.set(node, { sentAt: now, isAnswered: false });
        for (let i = 0; i < gossipDefaults.indirectProbes && observers.length > 0; i++) {
          const observer = this.#takeRandom(observers);
          effects.send(observer, { kind: "ping-for", sequence: 0, target: node });
        }
      }
    }
  }

  #peers(): NodeId[] {
    return currentMemberIds(this.#deps.ring().state).filter((id) => id !== this.#deps.self);
  }

  #takeRandom(from: NodeId[]): NodeId {
    return from.splice(this.#deps.random.below(from.length), 1)[0]!;
  }
}
