/**
 * Gossip and probing. Once a second, a node increments its heartbeat and runs a push-pull exchange
 * with a random peer. Heartbeats carry each member's epoch, hint count and suspects. The node also
 * pings its neighbours, a few random peers and every suspect.
 */

import type { Millis, NodeId } from "../base/ids.ts";
import type { GossipMessage, Heartbeat } from "../messages.ts";
import type { NodeContext } from "../node-context.ts";
import type { RingState } from "../ring/ring-state.ts";
import { Heartbeats } from "./heartbeats.ts";
import type { Liveness } from "./liveness.ts";

export const gossipDefaults = {
  gossipMs: 1_000,
  probeMs: 1_000,
  /** Number of peers that are always probed: those that follow this node in ID order. */
  neighbours: 4,
  strangers: 2,
  /** Limit on heartbeats per message. */
  heartbeatsMax: 128,
  /** Number of peers that are asked whether they can reach a suspect. */
  helpers: 2,
  /** A longer gap between ticks is a local stall and does not count against peers. */
  stallMs: 500,
} as const;

/** Limit on unanswered probes tracked per peer. */
const probesMax = 8;

export interface GossipParts extends NodeContext {
  readonly liveness: Liveness;
  /** Returns the hint and rebuild counts for this node's heartbeat. */
  report(): { readonly hints: number; readonly filling: number };
  /** Returns the highest heartbeat that may be sent, or 0 if none may be sent yet. */
  heartbeatMax(): number;
  /** Called for each newer heartbeat of a member, whether direct or relayed. */
  onHeartbeat(heartbeat: Heartbeat, now: Millis): void;
}

interface Inquiry {
  readonly since: Millis;
  answered: boolean;
}

export class Gossip {
  readonly #parts: GossipParts;
  readonly #known: Heartbeats;
  /** Unanswered probes by peer. Several can be in flight on a slow link. */
  readonly #sentAt = new Map<NodeId, { sequence: number; at: Millis }[]>();
  readonly #inquiries = new Map<NodeId, Inquiry>();
  /** The last ring from which members were registered with `Liveness`. */
  #expected: RingState | undefined;
  #sequence = 0;
  #heartbeat = 0;
  #lastTick: Millis | undefined;
  #nextGossip: Millis = 0;
  #nextProbe: Millis = 0;

  constructor(parts: GossipParts) {
    this.#parts = parts;
    this.#known = new Heartbeats(gossipDefaults.heartbeatsMax);
  }

  get heartbeat(): number {
    return this.#heartbeat;
  }

  heartbeatOf(node: NodeId): Heartbeat | undefined {
    return node === this.#parts.self ? this.#own() : this.#known.of(node);
  }

  receive(now: Millis, from: NodeId, message: GossipMessage): void {
    const { out, self } = this.#parts;
    switch (message.kind) {
      case "gossip": {
        const newer = this.#known.lackedBy(message.heartbeats, this.#told());
        this.#learn(message.heartbeats, from, now);
        out.send(from, { kind: "gossip-reply", heartbeats: newer });
        return;
      }
      case "gossip-reply":
        this.#learn(message.heartbeats, from, now);
        return;
      case "ping":
        out.send(from, { kind: "pong", sequence: message.sequence });
        return;
      case "pong":
        this.#ponged(from, message.sequence, now);
        return;
      case "ping-for":
        // Reply from local liveness state instead of sending another probe.
        if (message.target === self || this.#parts.liveness.isLive(message.target)) {
          out.send(from, { ...message, kind: "pong-for" });
        }
        return;
      case "pong-for": {
        const inquiry = this.#inquiries.get(message.target);
        if (inquiry !== undefined) inquiry.answered = true;
        this.#parts.liveness.doubtDown(message.target);
        return;
      }
    }
  }

  /** Registers new members with `Liveness`, which initially treats them as live. */
  expectPeers(now: Millis): void {
    const { state } = this.#parts.ring();
    if (state === this.#expected) return;
    this.#expected = state;
    this.#parts.liveness.expect(this.#peers(), now);
  }

  tick(now: Millis): void {
    const { liveness } = this.#parts;
    this.expectPeers(now);
    const gap = this.#lastTick === undefined ? 0 : now - this.#lastTick;
    this.#lastTick = now;
    if (gap > gossipDefaults.stallMs) liveness.forgive(now);
    liveness.tick(now);
    if (now >= this.#nextProbe) {
      this.#nextProbe = now + gossipDefaults.probeMs;
      this.#probe(now);
    }
    this.#judge(now);
    if (now >= this.#nextGossip) {
      this.#nextGossip = now + gossipDefaults.gossipMs;
      this.#beat();
      for (const peer of this.#partners()) this.#tell(peer);
      this.#known.age();
    }
  }

  /** Gossips to up to three live peers without waiting for the next round. */
  spread(): void {
    this.#beat();
    const live = this.#peers().filter((peer) => this.#parts.liveness.isLive(peer));
    for (let i = 0; i < 3 && live.length > 0; i++) this.#tell(this.#take(live));
  }

  #beat(): void {
    this.#heartbeat = Math.min(this.#heartbeat + 1, this.#parts.heartbeatMax());
  }

  #tell(peer: NodeId): void {
    this.#parts.out.send(peer, { kind: "gossip", heartbeats: this.#known.toTell(this.#told()) });
  }

  #told(): Heartbeat | undefined {
    return this.#parts.heartbeatMax() > 0 ? this.#own() : undefined;
  }

  #own(): Heartbeat {
    const { self, started, liveness } = this.#parts;
    const epoch = this.#parts.ring().state.epoch;
    const suspects = liveness.suspects().filter((node) => this.#parts.ring().isMember(node));
    const heartbeat = this.#heartbeat;
    return { node: self, started, heartbeat, epoch, ...this.#parts.report(), suspects };
  }

  #learn(heartbeats: readonly Heartbeat[], from: NodeId, now: Millis): void {
    for (const heartbeat of heartbeats) {
      if (heartbeat.node === this.#parts.self) continue;
      if (this.#known.learn(heartbeat, from)) this.#parts.onHeartbeat(heartbeat, now);
    }
  }

  /** Picks one live peer, and occasionally an unreachable one in case it has recovered. */
  #partners(): readonly NodeId[] {
    const { liveness, random } = this.#parts;
    const peers = this.#peers();
    const live = peers.filter((peer) => liveness.isLive(peer));
    const silent = peers.filter((peer) => !liveness.isLive(peer));
    const partners: NodeId[] = [];
    if (live.length > 0) partners.push(this.#take(live));
    if (random.below(live.length + 1) < silent.length) partners.push(this.#take(silent));
    return partners;
  }

  #probe(now: Millis): void {
    const { self, liveness, out } = this.#parts;
    const peers = this.#peers();
    const after = peers.filter((peer) => peer > self);
    const circle = [...after, ...peers.filter((peer) => peer < self)];
    const probed = new Set(circle.slice(0, gossipDefaults.neighbours));
    const others = circle.slice(gossipDefaults.neighbours);
    for (let i = 0; i < gossipDefaults.strangers && others.length > 0; i++)
      probed.add(this.#take(others));
    const doubted = this.#suspectsOfOthers();
    for (const peer of [...liveness.suspects(), ...liveness.owing(), ...doubted]) {
      if (peers.includes(peer)) probed.add(peer);
    }
    for (const peer of probed) {
      if (doubted.has(peer)) liveness.doubted(peer, now);
      liveness.asked(peer, now);
      this.#sequence += 1;
      const sent = this.#sentAt.get(peer) ?? [];
      sent.push({ sequence: this.#sequence, at: now });
      this.#sentAt.set(peer, sent.slice(-probesMax));
      out.send(peer, { kind: "ping", sequence: this.#sequence });
    }
  }

  /** Ignores reports from peers that are not live, because those reports are stale. */
  #suspectsOfOthers(): ReadonlySet<NodeId> {
    const { liveness } = this.#parts;
    const doubted = new Set<NodeId>();
    for (const { node: observer, suspects } of this.#known.all()) {
      if (liveness.isLive(observer)) for (const node of suspects) doubted.add(node);
    }
    return doubted;
  }

  #ponged(from: NodeId, sequence: number, now: Millis): void {
    const sent = this.#sentAt.get(from) ?? [];
    const probe = sent.find((one) => one.sequence === sequence);
    if (probe === undefined) return;
    this.#sentAt.set(
      from,
      sent.filter((one) => one.sequence > sequence),
    );
    this.#parts.liveness.probed(from, now, now - probe.at);
  }

  /** Marks a suspect as down once a second observer cannot reach it either. */
  #judge(now: Millis): void {
    const { liveness, out } = this.#parts;
    const suspects = liveness.suspects();
    if (suspects.length + this.#inquiries.size === 0) return;
    const peers = this.#peers();
    for (const node of this.#inquiries.keys()) {
      if (!suspects.includes(node)) this.#inquiries.delete(node);
    }
    for (const node of suspects) {
      if (!peers.includes(node)) continue;
      const observers = peers.filter((peer) => peer !== node && liveness.isLive(peer));
      if (observers.length === 0 || observers.some((peer) => this.#isSuspectOf(peer, node))) {
        liveness.confirmDown(node);
        continue;
      }
      const inquiry = this.#inquiries.get(node);
      if (inquiry === undefined || now - inquiry.since > 2 * gossipDefaults.probeMs) {
        if (inquiry !== undefined && !inquiry.answered) liveness.confirmDown(node);
        this.#inquiries.set(node, { since: now, answered: false });
        for (let i = 0; i < gossipDefaults.helpers && observers.length > 0; i++) {
          out.send(this.#take(observers), { kind: "ping-for", sequence: 0, target: node });
        }
      }
    }
  }

  #isSuspectOf(observer: NodeId, node: NodeId): boolean {
    return this.#known.of(observer)?.suspects.includes(node) ?? false;
  }

  #peers(): NodeId[] {
    const { self } = this.#parts;
    const members = this.#parts.ring().state.members;
    return members.filter(({ id, state }) => id !== self && state !== "left").map(({ id }) => id);
  }

  #take(from: NodeId[]): NodeId {
    const [taken] = from.splice(this.#parts.random.below(from.length), 1);
    return taken as NodeId;
  }
}
