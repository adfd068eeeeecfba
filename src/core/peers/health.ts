/**
 * Keeps one verdict on each node. A node judges itself, from its own delays and its peers' reports,
 * and sends the verdict in its pings and pongs. So the nodes agree without a vote, and the node that
 * must hand over its queues is the first to know. Only silence is judged by the observer.
 *
 * Verdicts choose where requests go. Safety never depends on them.
 */

import {
  type HealthCause,
  type HealthReport,
  type HealthView,
  rankOfCause,
  ranks,
} from "../base/health.ts";
import type { Millis, NodeId, Ticket } from "../base/ids.ts";
import { connectMsMax, diskFullMs, unresponsiveMs } from "../base/timeouts.ts";
import type { RejectedWrite, StoreOutcome } from "../events.ts";
import type { Message } from "../messages.ts";
import type { NodeContext } from "../node-context.ts";
import { supports } from "../ring/features.ts";
import { currentMemberIds } from "../ring/ring-state.ts";
import { firstHoldDownMs, HoldDown } from "./hold-down.ts";
import { LinkCongestion, type LinkCongestionDeps, sampleMs } from "./link-congestion.ts";
import { LocalDelays } from "./local-delays.ts";
import { isWorking, PeerHealth } from "./peer-health.ts";
import { SendDelay } from "./send-delay.ts";

export interface HealthDeps
  extends LinkCongestionDeps,
    Pick<NodeContext, "self" | "liveness" | "loop"> {
  /** True while the node waits for the hints from before its start. */
  isCatchingUp(): boolean;
  /** Called when a verdict or the contact with a peer has changed. */
  onChange(): void;
}

const tuning = {
  /** A node compares itself with this many of its data centre's nodes. */
  neighbours: 4,
  /** A node that is passed over has this long to finish its writes. Then calls stop waiting for it. */
  handoverMs: 3_000,
  /** A gap of this length between two events is an outage, if a peer has noticed it. */
  pauseMs: 2_000,
  /** Damage that outlasts this time has not been quarantined, as on a full disk. */
  quarantineMs: 1_000,
  /** The hold-down after each further request that meets such damage. */
  damageMs: 10_000,
} as const;

export class Health implements HealthView {
  readonly delays: LocalDelays;
  contactVersion = 0;
  readonly #deps: HealthDeps;
  readonly #peers = new Map<NodeId, PeerHealth>();
  /** The peers that owe a reply. */
  readonly #due = new Set<PeerHealth>();
  readonly #holdDown = new HoldDown();
  readonly #links: LinkCongestion;
  #neighbours: readonly PeerHealth[] = [];
  #missing: readonly NodeId[] = [];
  #isShared = false;
  #isOutdated = false;
  #now: Millis = 0;
  #resumedAt: Millis = Number.NEGATIVE_INFINITY;
  #sampledAt: Millis | undefined;
  /** The lowest values among the neighbours, at the last sample. */
  #roundTripMs: Millis = 0;
  #peerDiskMs: Millis = 0;
  #sequence = 0;
  #cause: HealthCause | undefined;
  #rankChangedAt: Millis = Number.NEGATIVE_INFINITY;
  /** The hold-down that peers have asked for, or that damage or a pause has caused. */
  #heldUntil: Millis = 0;
  #flappingUntil: Millis = 0;
  #fullUntil: Millis = 0;
  #damagedSince: Millis = 0;
  #damagedUntil: Millis = 0;

  constructor(deps: HealthDeps) {
    this.#deps = deps;
    this.delays = new LocalDelays(deps.loop);
    this.#links = new LinkCongestion(deps, this.#peers);
  }

  get overloadMs(): Millis {
    return this.delays.overloadMs;
  }

  get hasSlowSyncs(): boolean {
    return this.delays.hasSlowSyncs;
  }

  get commitMs(): Millis {
    return 2 * this.delays.syncTimer.syncMs;
  }

  baseLatencyMs(needs: "disk" | "memory"): Millis {
    // A busy node's pings wait for its own work.
    const roundTripMs = this.delays.isBusy ? 0 : this.#roundTripMs;
    if (needs === "memory") return roundTripMs + this.delays.foreignDelayMs / 2;
    // A write reads first. At two nodes in turn, it may then wait for a running sync and its own.
    return (
      2 * roundTripMs +
      this.delays.foreignDelayMs +
      4 * Math.max(this.delays.lastWriteMs, this.#peerDiskMs)
    );
  }

  causeOf(node: NodeId): HealthCause | undefined {
    return node === this.#deps.self ? this.#cause : this.#peers.get(node)?.cause;
  }

  rankOf(node: NodeId): number {
    return this.#isShared ? rankOfCause(this.causeOf(node)) : 0;
  }

  isResponsive(node: NodeId): boolean {
    return node === this.#deps.self || this.#peers.get(node)?.hasContact === true;
  }

  isAwaited(node: NodeId): boolean {
    if (!this.isResponsive(node)) return false;
    const rank = this.rankOf(node);
    if (rank === 0) return true;
    const peer = this.#peers.get(node);
    const since = peer?.passedOverAt ?? this.#rankChangedAt;
    if (this.#now - since < tuning.handoverMs) return true;
    return peer === undefined ? !this.#isPassedOver(node) : rank <= this.rankOf(this.#deps.self);
  }

  relayFor(node: NodeId): NodeId | undefined {
    return this.#peers.get(node)?.relay;
  }

  isRelay(from: NodeId, to: NodeId): boolean {
    const peer = this.#peers.get(from);
    return peer !== undefined && this.#reachedFor(peer).some(({ node }) => node === to);
  }

  reaches(from: NodeId, to: NodeId): boolean {
    const missingAt = (node: NodeId): readonly NodeId[] | undefined => {
      if (node === this.#deps.self) return this.#missing;
      return this.isResponsive(node) ? this.#peers.get(node)?.report?.missing : undefined;
    };
    // A link that is cut in one direction is missed at both ends.
    return !(missingAt(from)?.includes(to) ?? missingAt(to)?.includes(from));
  }

  roundTripMs(node: NodeId): Millis | undefined {
    return this.#peers.get(node)?.roundTripMs;
  }

  sendDelayMs(node: NodeId): Millis {
    return this.#peers.get(node)?.sendDelay.ms ?? 0;
  }

  congestedPeers(): readonly NodeId[] {
    return [...this.#peers.values()]
      .filter((peer) => peer.sendDelay.isCongested)
      .map(({ id }) => id);
  }

  unreachablePeers(): readonly NodeId[] {
    return this.#missing.filter((node) => this.relayFor(node) !== undefined);
  }

  /** The nodes that clients should avoid, because their data centre has a healthier one. Best first. */
  passedOverNodes(): readonly NodeId[] {
    return [this.#deps.self, ...this.#peers.keys()]
      .filter((node) => this.#isPassedOver(node))
      .sort((a, b) => this.rankOf(a) - this.rankOf(b));
  }

  /** The peers to ping each second: the neighbours, and those whose reports this node depends on. */
  watchedPeers(): readonly NodeId[] {
    const watched = this.#neighbours.map(({ id }) => id);
    for (const { id, cause, relay, report } of this.#peers.values()) {
      if (cause !== undefined || report?.isCongested) watched.push(id);
      if (relay !== undefined) watched.push(relay);
    }
    return watched;
  }

  expectReply(now: Millis, node: NodeId): Millis {
    const peer = this.#peers.get(node);
    if (peer === undefined) return 0;
    peer.awaitedAt = now;
    this.onPingSent(node);
    return peer.isOneWay ? unresponsiveMs + now - peer.contactChangedAt : peer.silence.silentMs;
  }

  onPingSent(node: NodeId): void {
    const peer = this.#peers.get(node);
    if (peer === undefined || peer.isReplyDue) return;
    peer.isReplyDue = true;
    peer.silence.check(this.#deps.loop.listeningMs(this.#now));
    this.#due.add(peer);
  }

  onPong(now: Millis, node: NodeId, sentAt: Millis): void {
    const peer = this.#peers.get(node);
    if (peer?.hasContact && sentAt >= peer.contactChangedAt) peer.roundTripMs = now - sentAt;
  }

  /** Call for every message of a peer. Returns false if the peer does not get this node's messages. */
  onMessage(now: Millis, from: NodeId, message: Message): boolean {
    const peer = this.#peers.get(from);
    // Without reports, only a pong shows that the link works in both directions.
    if (peer === undefined || (!this.#isShared && message.kind !== "pong")) return true;
    this.#isOutdated ||= peer.isMissing;
    peer.onMessage(now);
    if (message.kind === "ping" || message.kind === "pong") {
      if (message.health !== undefined) this.#onReport(now, peer, message.health);
    } else if (message.kind === "probe") {
      // The fault of an unhealthy node may outlast its restart, which therefore counts as an outage.
      if (message.isDraining && isWorking(peer)) peer.stopping = message.started;
      peer.probeClock = message.clock ?? 0;
      this.#deps.effects.send(from, { kind: "pong", sequence: 0, health: this.reportFor(from) });
    }
    return !peer.isOneWay;
  }

  onWriteStarted(ticket: Ticket): void {
    this.delays.onWriteStarted(this.#now, ticket);
  }

  onWritesRejected(writes: readonly RejectedWrite[]): void {
    for (const { reason } of writes) {
      if (isCorruption(reason)) this.#onDamage();
      if (reason.kind !== "failed" || reason.code !== "DISK_FULL") continue;
      this.#isOutdated ||= this.#now >= this.#fullUntil;
      this.#fullUntil = this.#now + diskFullMs;
    }
  }

  onReadResults(results: readonly StoreOutcome[]): void {
    if (results.some(isCorruption)) this.#onDamage();
  }

  /** The next owner serves the damaged keys. If this one stayed first, they would depose each other. */
  #onDamage(): void {
    const now = this.#now;
    if (now >= this.#damagedUntil) this.#damagedSince = now;
    this.#damagedUntil = now + tuning.damageMs;
    if (now - this.#damagedSince < tuning.quarantineMs) return;
    this.#holdDownUntil(this.#damagedUntil);
  }

  #holdDownUntil(until: Millis): void {
    this.#isOutdated ||= this.#now >= this.#heldUntil && this.#now < until;
    this.#heldUntil = Math.max(this.#heldUntil, until);
  }

  onLinkChanged(node: NodeId, isUp: boolean): void {
    const peer = this.#peers.get(node);
    peer?.onLinkChanged();
    if (peer !== undefined && isUp) this.#ping(peer);
  }

  /** Call at the start, too. */
  onRingChanged(): void {
    const { self, ring } = this.#deps;
    const ids = currentMemberIds(ring().state).filter((id) => id !== self);
    for (const id of this.#peers.keys()) if (!ring().isMember(id)) this.#peers.delete(id);
    for (const id of ids) {
      if (this.#peers.has(id)) continue;
      const peer: PeerHealth = new PeerHealth(id, () => {
        // Gossip pings a suspect once a second.
        if (this.#deps.liveness.isLive(id)) this.#ping(peer);
      });
      this.#peers.set(id, peer);
    }
    const local = [...this.#peers.values()].filter(({ id }) => this.#isLocal(id));
    const successors = [
      ...local.filter(({ id }) => id > self),
      ...local.filter(({ id }) => id < self),
    ];
    this.#neighbours = successors.slice(0, tuning.neighbours);
    this.#isShared = supports(ring().state, "nodeHealth");
    this.#isOutdated = true;
  }

  /** Call before each event. */
  setTime(now: Millis): void {
    const { pauseMs } = this.#deps.loop;
    if (pauseMs > unresponsiveMs / 2) this.contactVersion += 1;
    if (this.#sampledAt !== undefined && pauseMs >= tuning.pauseMs) this.#resumedAt = now;
    this.#now = now;
  }

  tick(now: Millis, cpuMs: Millis): void {
    const { cause } = this.delays;
    this.delays.tick(now, cpuMs);
    this.#isOutdated ||= this.delays.cause !== cause;
    // One ping a second can miss every short outage of a node that gets no requests during its hold-down.
    for (const { id, cause } of this.#neighbours)
      if (cause === "recovering" || cause === "flapping") this.onPingSent(id);
    for (const peer of this.#due) {
      if (!peer.isReplyDue || !this.#peers.has(peer.id)) this.#due.delete(peer);
      else {
        peer.silence.check(this.#deps.loop.listeningMs(now));
        this.#isOutdated ||= peer.hasContact && peer.isMissing;
      }
    }
    this.#sampledAt ??= now;
    if (now - this.#sampledAt >= sampleMs) this.#sample(now, now - this.#sampledAt);
  }

  /** Derives the verdicts again if their inputs have changed, and tells the peers what is new. */
  update(hasLivenessChanged: boolean): void {
    if (!this.#isOutdated && !hasLivenessChanged) return;
    this.#isOutdated = false;
    const peers = [...this.#peers.values()];
    let hasChanged = false;
    for (const peer of peers) if (this.#updateContact(peer)) hasChanged = true;
    this.#missing = peers.filter(({ isMissing }) => isMissing).map(({ id }) => id);
    for (const peer of peers) if (this.#judgePeer(peer, peers)) hasChanged = true;
    if (this.#judgeSelf()) hasChanged = true;
    if (this.#isShared)
      for (const peer of peers)
        if (peer.hasContact && peer.announced !== this.#newsFor(peer)) this.#ping(peer);
    if (hasChanged) this.#deps.onChange();
  }

  /** Returns the report for a ping or pong that is about to be sent. */
  reportFor(node: NodeId): HealthReport | undefined {
    const peer = this.#peers.get(node);
    if (peer === undefined || !this.#isShared) return undefined;
    peer.announced = this.#newsFor(peer);
    return {
      started: this.#deps.started,
      sequence: ++this.#sequence,
      cause: this.#cause,
      latencyMs: this.delays.totalLatency.reported,
      diskMs: this.delays.disk.reported,
      missing: this.#missing,
      reached: this.#reachedFor(peer),
      isSilent: peer.silence.isUnresponsive,
      contactLosses: peer.contactLosses,
      holdDownMs: Math.ceil(peer.holdDown.remainingMs(this.#now)),
      isFlapping: peer.holdDown.isRepeated,
      isCongested: this.#links.isCongested(peer),
      probeClock: peer.probeClock,
    };
  }

  /** Only neighbours learn of a missing peer at once, so that a failure costs each node a few pings. */
  #newsFor(peer: PeerHealth): string {
    const missing = this.#neighbours.includes(peer) ? this.#missing : [];
    const reached = this.#reachedFor(peer);
    const losses = peer.contactLosses;
    const congested = Number(this.#links.isCongested(peer));
    if (this.#cause === undefined && missing.length + reached.length + losses + congested === 0)
      return "";
    return JSON.stringify([this.#cause, missing, reached, losses, congested]);
  }

  /** A message from before the peer's report does not show that the missing node still runs. */
  #reachedFor({ missingSince }: PeerHealth): HealthReport["reached"] {
    if (missingSince.size === 0) return [];
    return [...missingSince].flatMap(([node, since]) => {
      const peer = this.#peers.get(node);
      return peer && !peer.isMissing && peer.heardAt > since ? { node, cause: peer.cause } : [];
    });
  }

  #onReport(now: Millis, peer: PeerHealth, report: HealthReport): void {
    const previous = peer.report;
    if (!peer.accept(now, report)) return;
    if (report.contactLosses !== (previous?.contactLosses ?? 0)) this.contactVersion += 1;
    const knownLosses = previous?.started === report.started ? previous.contactLosses : 0;
    // A peer that started during the pause asks for no hold-down: it may have missed a shutdown.
    if (report.contactLosses > knownLosses) this.#holdDownUntil(this.#resumedAt + firstHoldDownMs);
    if (report.holdDownMs > 0) {
      this.#heldUntil = Math.max(this.#heldUntil, now + report.holdDownMs);
      if (report.isFlapping) this.#flappingUntil = this.#heldUntil;
    }
    for (const node of report.missing) {
      const missing = this.#peers.get(node);
      if (missing?.hasContact && !previous?.missing.includes(node)) this.#ping(missing);
    }
    // The pong of a peer that another node misses makes this node a relay.
    const isMissed = (other: PeerHealth): boolean => other.missingSince.has(peer.id);
    this.#isOutdated ||=
      !isQuiet(report) || !isQuiet(previous ?? report) || [...this.#peers.values()].some(isMissed);
  }

  #ping({ id }: PeerHealth): void {
    this.onPingSent(id);
    this.#deps.effects.send(id, { kind: "ping", sequence: 0, health: this.reportFor(id) });
  }

  #updateContact(peer: PeerHealth): boolean {
    const hasContact =
      this.#deps.liveness.isLive(peer.id) && !peer.silence.isUnresponsive && !peer.isOneWay;
    if (hasContact === peer.hasContact) return false;
    peer.hasContact = hasContact;
    peer.contactChangedAt = this.#now;
    peer.roundTripMs = undefined;
    peer.sendDelay = new SendDelay();
    if (this.#isLocal(peer.id)) {
      this.contactVersion += 1;
      if (!hasContact) peer.contactLosses += 1;
    }
    return true;
  }

  #judgePeer(peer: PeerHealth, all: readonly PeerHealth[]): boolean {
    const { id, holdDown } = peer;
    const witnesses = peer.hasContact ? [] : all.filter(({ isMissing }) => !isMissing);
    const entryOf = (one?: PeerHealth) => one?.report?.reached.find(({ node }) => node === id);
    const [relay] = witnesses
      .filter(entryOf)
      .sort((a, b) => this.#distanceOf(a) - this.#distanceOf(b));
    // A peer with a stalled disk ignores a new member, because it cannot save the ring. The link works.
    if (peer.relay === undefined || peer.cause === "stalled-disk") peer.relayedSince = this.#now;
    peer.relay = relay?.id;
    let cause: HealthCause | undefined = "unresponsive";
    if (peer.hasContact || relay !== undefined) {
      holdDown.onRecovery(this.#now);
      cause = peer.hasContact ? peer.reportedCause(this.#now) : entryOf(relay)?.cause;
    } else if (this.#isLocal(id) && peer.shouldRespond) {
      // Without a second observer, the outage may be this node's own.
      if (witnesses.some(({ missingSince }) => missingSince.has(id))) holdDown.onFailure(this.#now);
    }
    if (cause === peer.cause) return false;
    if (rankOfCause(peer.cause) <= rankOfCause(this.#cause)) peer.passedOverAt = this.#now;
    peer.cause = cause;
    this.#deps.effects.notice({ kind: "health", node: id, cause });
    return true;
  }

  /**
   * Orders relays: healthy ones first, and of those the local ones. A leaving node ranks just before
   * the slow ones, because its replies are ignored from the moment that it has left.
   */
  #distanceOf({ id, cause }: PeerHealth): number {
    const { members } = this.#deps.ring().state;
    const isLeaving = members.some((member) => member.id === id && member.state === "leaving");
    const rank = Math.max(rankOfCause(cause), isLeaving ? ranks.recovering : 0);
    return 4 * rank + 2 * Number(isLeaving) + Number(!this.#isLocal(id));
  }

  #judgeSelf(): boolean {
    const hasSlowLink = !this.delays.isBusy && this.#links.isOwnLinkSlow;
    const fault = this.delays.cause ?? (hasSlowLink ? "slow-link" : undefined);
    if (fault === undefined) this.#holdDown.onRecovery(this.#now);
    else this.#holdDown.onFailure(this.#now);
    const cause = fault ?? this.#causeWithoutFault(this.#now);
    if (cause === this.#cause) return false;
    if (rankOfCause(cause) !== rankOfCause(this.#cause)) {
      this.#rankChangedAt = this.#now;
      for (const peer of this.#peers.values())
        if (rankOfCause(peer.cause) <= rankOfCause(this.#cause)) peer.passedOverAt = this.#now;
      this.contactVersion += 1;
    }
    this.#cause = cause;
    this.#deps.effects.notice({ kind: "health", node: this.#deps.self, cause });
    return true;
  }

  #causeWithoutFault(now: Millis): HealthCause | undefined {
    const relayed = this.unreachablePeers().map((node) => this.#peers.get(node)!);
    const isCutOff = (peer: PeerHealth): boolean => now - peer.relayedSince >= connectMsMax;
    // After a partition, a node that finds a relay has stale data, and cannot read the other owners.
    const isLost = ({ contactLosses, hasContact, contactChangedAt }: PeerHealth): boolean =>
      contactLosses > 0 && !hasContact && now - contactChangedAt >= connectMsMax;
    if (relayed.filter((one) => this.#isLocal(one.id) && (isCutOff(one) || isLost(one))).length > 1)
      return "poorly-connected";
    // A leader with a full disk needs both other owners for a majority, so it cannot wait for a link.
    const isNeeded = (node: NodeId): boolean =>
      this.#isLocal(node) && this.causeOf(node) !== "stalled-disk";
    if (now < this.#fullUntil && this.unreachablePeers().some(isNeeded)) return "poorly-connected";
    if (now < this.#flappingUntil) return "flapping";
    if (now < this.#heldUntil || this.#holdDown.remainingMs(now) > 0) return "recovering";
    // Its own replica cannot prove that a key is absent yet, so its updates need every other owner.
    if (this.#deps.isCatchingUp() && this.unreachablePeers().some(isNeeded)) return "recovering";
    return relayed.some(isCutOff) ? "partly-connected" : undefined;
  }

  #sample(now: Millis, elapsedMs: Millis): void {
    this.#sampledAt = now;
    this.#isOutdated = true;
    const near = this.#neighbours.filter(({ hasContact }) => hasContact);
    const roundTrips = near.flatMap(({ roundTripMs }) => roundTripMs ?? []);
    const reports = near.filter(isWorking).flatMap(({ report }) => report ?? []);
    this.#roundTripMs = roundTrips.length === 0 ? 0 : Math.min(...roundTrips);
    this.#peerDiskMs = reports.length === 0 ? 0 : Math.min(...reports.map(({ diskMs }) => diskMs));
    this.delays.sample(elapsedMs, this.#roundTripMs, reports);
    if (this.delays.needsDiskProbe) {
      const bytes = new Uint8Array(1);
      this.#deps.effects.store({ kind: "save-meta", name: "disk-probe", bytes }, () => {});
    }
    if (this.#isShared) this.#links.sample(now, near);
  }

  #isPassedOver(node: NodeId): boolean {
    const rank = this.rankOf(node);
    if (rank === 0) return false;
    const ring = this.#deps.ring();
    const isBetter = (other: NodeId): boolean =>
      this.rankOf(other) < rank && ring.dcOf(other) === ring.dcOf(node);
    return [ring.self, ...this.#peers.keys()].some(isBetter);
  }

  #isLocal(node: NodeId): boolean {
    const ring = this.#deps.ring();
    return ring.dcOf(node) === ring.dcOf(ring.self);
  }
}

function isCorruption(result: StoreOutcome | RejectedWrite["reason"]): boolean {
  return result.kind === "failed" && result.code === "CORRUPTION";
}

/** True if the report has nothing that changes a verdict before the next sample. */
function isQuiet(report: HealthReport): boolean {
  const { cause, missing, reached, isSilent, isCongested, holdDownMs } = report;
  if (cause !== undefined || isSilent || isCongested) return false;
  return missing.length + reached.length + holdDownMs === 0;
}
