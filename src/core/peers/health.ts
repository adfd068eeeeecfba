/**
 * Keeps one verdict on each node. A node judges itself, from its own delays and its peers' reports,
 * and sends the verdict in its pings and pongs. So the nodes agree without a vote, and the node that
 * must hand over its queues is the first to know. Only silence is judged by the observer.
 *
 * Verdicts choose where requests go. Safety never depends on them.
 */

import type { HealthCause, HealthReport } from "../../model/base/health.ts";
import { isDiskCause } from "../../model/base/health.ts";
import type { Millis, NodeId, Ticket } from "../../model/base/ids.ts";
import { connectMsMax, unresponsiveMs } from "../../model/base/timeouts.ts";
import type { Message } from "../../protocol/messages.ts";
import type { StoreOutcome } from "../events.ts";
import type { LoadView, NodeContext } from "../node-context.ts";
import { rankOfCause, ranks } from "./causes.ts";
import { firstHoldDownMs } from "./hold-down.ts";
import { LinkCongestion, type LinkCongestionDeps, sampleMs } from "./link-congestion.ts";
import type { Liveness } from "./liveness.ts";
import { hasFailedWith, LocalDelays } from "./local-delays.ts";
import { type HealthState, isWorking, type Peer } from "./peer.ts";
import type { PeerTable } from "./peer-table.ts";
import { rankOf } from "./questions.ts";
import { SendDelay } from "./send-delay.ts";

export interface HealthDeps
  extends LinkCongestionDeps,
    Pick<NodeContext, "self" | "loop" | "startedOf"> {
  readonly table: PeerTable;
  readonly liveness: Pick<Liveness, "version" | "expectReply" | "checkSilences" | "endSilence">;
  /** True while the node waits for the hints from before its start. */
  isCatchingUp(): boolean;
  /** Called when a verdict or the contact with a peer has changed. */
  onChange(): void;
}

const tuning = {
  /** A gap of this length between two events is an outage, if a peer has noticed it. */
  pauseMs: 2_000,
  /** Damage that outlasts this time has not been quarantined, as on a full disk. */
  quarantineMs: 1_000,
  /** The hold-down after each further request that meets such damage. */
  damageMs: 10_000,
  /** An accepted write does not end this time, because a full disk accepts a record that shrinks. */
  fullMs: 10_000,
} as const;

/** The verdicts and measurements for operators. */
export type HealthView = Pick<
  Health,
  "causeOf" | "relayFor" | "roundTripMs" | "sendDelayMs" | "congestedPeers" | "unreachablePeers"
>;

export class Health implements LoadView {
  readonly delays: LocalDelays;
  contactVersion = 0;
  readonly #deps: HealthDeps;
  readonly #table: PeerTable;
  readonly #own: Peer;
  readonly #peers: ReadonlyMap<NodeId, Peer>;
  readonly #links: LinkCongestion;
  #livenessVersion = 0;
  #isOutdated = false;
  #now: Millis = 0;
  #resumedAt: Millis = Number.NEGATIVE_INFINITY;
  #sampledAt: Millis | undefined;
  /** The lowest values among the neighbours, at the last sample. */
  #roundTripMs: Millis = 0;
  #peerDiskMs: Millis = 0;
  #sequence = 0;
  /** The hold-down that peers have asked for, or that damage or a pause has caused. */
  #heldUntil: Millis = 0;
  #flappingUntil: Millis = 0;
  #damagedSince: Millis = 0;
  #damagedUntil: Millis = 0;

  constructor(deps: HealthDeps) {
    this.#deps = deps;
    this.#table = deps.table;
    this.#own = deps.table.own;
    this.#peers = deps.table.members;
    stateOf(this.#own).hasContact = true;
    this.delays = new LocalDelays(deps.loop);
    this.#links = new LinkCongestion(deps, this.#peers);
  }

  get hasSlowDisk(): boolean {
    return isDiskCause(this.#own.health.cause);
  }

  get hasStalledDisk(): boolean {
    return this.#own.health.cause === "stalled-disk";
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

  /** Undefined for a healthy node. */
  causeOf(node: NodeId): HealthCause | undefined {
    return this.#table.of(node).health.cause;
  }

  /** Returns a peer that reaches the node, if this one does not. */
  relayFor(node: NodeId): NodeId | undefined {
    return this.#peers.get(node)?.health.relay;
  }

  /** The round trip of the latest ping. */
  roundTripMs(node: NodeId): Millis | undefined {
    return this.#peers.get(node)?.roundTripMs;
  }

  /** How long requests queue on the way to a peer in this data centre. */
  sendDelayMs(node: NodeId): Millis {
    return this.#peers.get(node)?.health.sendDelay.ms ?? 0;
  }

  /** The peers to which requests have queued for several seconds. */
  congestedPeers(): readonly NodeId[] {
    return [...this.#peers.values()]
      .filter((peer) => peer.health.sendDelay.isCongested)
      .map(({ id }) => id);
  }

  /** The peers that this node reaches only through a relay. */
  unreachablePeers(): readonly NodeId[] {
    return this.#table.missing.filter((node) => this.relayFor(node) !== undefined);
  }

  /** Call for each message that ends a member's silence. */
  onMessage(now: Millis, peer: Peer, message: Message): void {
    const from = peer.id;
    this.#isOutdated ||= peer.isMissing;
    this.#deps.liveness.endSilence(peer);
    if (message.kind === "ping" || message.kind === "pong") {
      if (message.health !== undefined) this.#onReport(now, peer, message.health);
    } else if (message.kind === "probe") {
      // The fault of an unhealthy node may outlast its restart, which therefore counts as an outage.
      if (message.isDraining && isWorking(peer)) peer.reports.onStopping(message.started);
      peer.reports.onProbe(message.clock ?? 0);
      this.#deps.effects.send(from, { kind: "pong", sequence: 0, health: this.reportFor(from) });
    }
  }

  onWriteStarted(ticket: Ticket): void {
    this.delays.onWriteStarted(this.#now, ticket);
  }

  onStoreOutcome(outcome: StoreOutcome): void {
    const isRead = outcome.kind === "read-results";
    if (isRead ? outcome.isDiskFull : hasFailedWith(outcome, "DISK_FULL"))
      this.onFullDisk(this.#own);
    if ((isRead || outcome.kind === "replicated") && hasFailedWith(outcome, "CORRUPTION"))
      this.#onDamage();
  }

  onFullDisk(peer: Peer): void {
    this.#isOutdated ||= peer.health.fullUntil === undefined;
    markFull(peer, this.#now + tuning.fullMs);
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

  /** A new member has contact at once, so that the next write can use it. */
  onRingChanged(addedMembers: readonly Peer[]): void {
    for (const peer of addedMembers) stateOf(peer).hasContact = true;
    this.#isOutdated = true;
  }

  onLinkChanged(peer: Peer): void {
    peer.reports.onLinkChanged();
    stateOf(peer).sendDelay = new SendDelay();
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
    for (const peer of this.#table.neighbours)
      if (
        (peer.health.cause === "recovering" || peer.health.cause === "flapping") &&
        this.#isLocal(peer.id)
      )
        this.#deps.liveness.expectReply(peer);
    for (const peer of this.#deps.liveness.checkSilences())
      this.#isOutdated ||= peer.health.hasContact && peer.isMissing;
    this.#sampledAt ??= now;
    if (now - this.#sampledAt >= sampleMs) this.#sample(now, now - this.#sampledAt);
  }

  /** Derives the verdicts again if their inputs have changed, and tells the peers what is new. */
  update(): void {
    const { version } = this.#deps.liveness;
    if (!this.#isOutdated && version === this.#livenessVersion) return;
    this.#livenessVersion = version;
    this.#isOutdated = false;
    const peers = [...this.#peers.values()];
    let hasChanged = false;
    for (const peer of peers) if (this.#updateContact(peer)) hasChanged = true;
    this.#table.missing = peers.filter(({ isMissing }) => isMissing).map(({ id }) => id);
    for (const peer of peers) if (this.#judgePeer(peer, peers)) hasChanged = true;
    if (this.#judgeSelf()) hasChanged = true;
    for (const peer of [this.#own, ...peers]) stateOf(peer).isPassedOver = this.#isPassedOver(peer);
    for (const peer of peers)
      if (peer.health.hasContact && peer.health.announced !== this.#newsFor(peer)) this.ping(peer);
    if (hasChanged) this.#deps.onChange();
  }

  /** Returns the report for a ping or pong that is about to be sent. */
  reportFor(node: NodeId): HealthReport | undefined {
    const peer = this.#peers.get(node);
    if (peer === undefined) return undefined;
    stateOf(peer).announced = this.#newsFor(peer);
    const { fullUntil = 0 } = this.#own.health;
    return {
      started: this.#deps.started,
      sequence: ++this.#sequence,
      cause: this.#own.health.cause,
      latencyMs: this.delays.totalLatency.reported,
      diskMs: this.delays.disk.reported,
      missing: this.#table.missing,
      reached: this.#reachedFor(peer),
      isSilent: peer.liveness.silence.isUnresponsive,
      contactLosses: peer.health.contactLosses,
      holdDownMs: Math.ceil(peer.health.holdDown.remainingMs(this.#now)),
      isFlapping: peer.health.holdDown.isRepeated,
      isCongested: this.#links.isCongested(peer),
      probeClock: peer.reports.probeClock,
      fullForMs: fullUntil > this.#now ? Math.ceil(fullUntil - this.#now) : undefined,
    };
  }

  /** Only neighbours learn of a missing peer at once, so that a failure costs each node a few pings. */
  #newsFor(peer: Peer): string {
    const missing = this.#neighbours.includes(peer) ? this.#table.missing : [];
    const reached = this.#reachedFor(peer);
    const losses = peer.health.contactLosses;
    const congested = Number(this.#links.isCongested(peer));
    const full = Number(this.#own.health.fullUntil !== undefined);
    const count = missing.length + reached.length + losses + congested + full;
    if (this.#own.health.cause === undefined && count === 0) return "";
    return JSON.stringify([this.#own.health.cause, missing, reached, losses, congested, full]);
  }

  #reachedFor(peer: Peer): HealthReport["reached"] {
    if (peer.reports.missingSince.size === 0) return [];
    return [...peer.reports.missingSince.keys()].flatMap((node) => {
      const other = this.#peers.get(node);
      return other && peer.needsRelayTo(other) ? { node, cause: other.health.cause } : [];
    });
  }

  #onReport(now: Millis, peer: Peer, report: HealthReport): void {
    const previous = peer.reports.latest;
    const gossipStarted = this.#deps.startedOf(peer.id);
    if (!peer.reports.accept(now, report, peer.health.hasContact, gossipStarted)) return;
    if (report.fullForMs !== undefined) markFull(peer, now + report.fullForMs);
    peer.health.sendDelay.onConfirmed(now, report.probeClock);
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
      if (missing?.health.hasContact && !previous?.missing.includes(node)) this.ping(missing);
    }
    // The pong of a peer that another node misses makes this node a relay.
    const isMissed = (other: Peer): boolean => other.reports.missingSince.has(peer.id);
    this.#isOutdated ||=
      !isQuiet(report) || !isQuiet(previous ?? report) || [...this.#peers.values()].some(isMissed);
  }

  ping(peer: Peer): void {
    const { id } = peer;
    this.#deps.liveness.expectReply(peer);
    this.#deps.effects.send(id, { kind: "ping", sequence: 0, health: this.reportFor(id) });
  }

  #updateContact(peer: Peer): boolean {
    const hasContact =
      peer.liveness.isUp && !peer.liveness.silence.isUnresponsive && !peer.reports.isOneWay;
    if (hasContact === peer.health.hasContact) return false;
    stateOf(peer).hasContact = hasContact;
    stateOf(peer).contactChangedAt = this.#now;
    peer.health.sendDelay.onContactChanged();
    if (this.#isLocal(peer.id)) {
      this.contactVersion += 1;
      if (!hasContact) stateOf(peer).contactLosses += 1;
    }
    return true;
  }

  #judgePeer(peer: Peer, all: readonly Peer[]): boolean {
    const { id } = peer;
    const { holdDown } = peer.health;
    const witnesses = peer.health.hasContact ? [] : all.filter(({ isMissing }) => !isMissing);
    const entryOf = (one?: Peer) => one?.reports.latest?.reached.find(({ node }) => node === id);
    const [relay] = witnesses
      .filter(entryOf)
      .sort((a, b) => this.#distanceOf(a) - this.#distanceOf(b));
    // A peer with a stalled disk ignores a new member, because it cannot save the ring. The link works.
    if (peer.health.relay === undefined || peer.health.cause === "stalled-disk")
      stateOf(peer).relayedSince = this.#now;
    stateOf(peer).relay = relay?.id;
    let cause: HealthCause | undefined = "unresponsive";
    if (peer.health.hasContact || relay !== undefined) {
      holdDown.onRecovery(this.#now);
      cause = peer.health.hasContact ? peer.reportedCause(this.#now) : entryOf(relay)?.cause;
    } else if (this.#isLocal(id) && peer.reports.shouldRespond) {
      // Without a second observer, the outage may be this node's own.
      if (witnesses.some(({ reports }) => reports.missingSince.has(id)))
        holdDown.onFailure(this.#now);
    }
    if (cause === peer.health.cause) return false;
    if (rankOfCause(peer.health.cause) <= rankOfCause(this.#own.health.cause))
      stateOf(peer).passedOverAt = this.#now;
    stateOf(peer).cause = cause;
    this.#deps.effects.notice({ kind: "health", node: id, cause });
    return true;
  }

  /**
   * Orders relays: healthy ones first, and of those the local ones. A leaving node ranks just before
   * the slow ones, because its replies are ignored from the moment that it has left.
   */
  #distanceOf({ id, health: { cause } }: Peer): number {
    const { members } = this.#deps.ring().state;
    const isLeaving = members.some((member) => member.id === id && member.state === "leaving");
    const rank = Math.max(rankOfCause(cause), isLeaving ? ranks.recovering : 0);
    return 4 * rank + 2 * Number(isLeaving) + Number(!this.#isLocal(id));
  }

  #judgeSelf(): boolean {
    const hasSlowLink = !this.delays.isBusy && this.#links.isOwnLinkSlow;
    const fault = this.delays.cause ?? (hasSlowLink ? "slow-link" : undefined);
    if (fault === undefined) this.#own.health.holdDown.onRecovery(this.#now);
    else this.#own.health.holdDown.onFailure(this.#now);
    const cause = fault ?? this.#causeWithoutFault(this.#now);
    if (cause === this.#own.health.cause) return false;
    if (rankOfCause(cause) !== rankOfCause(this.#own.health.cause)) {
      stateOf(this.#own).passedOverAt = this.#now;
      for (const peer of this.#peers.values())
        if (rankOfCause(peer.health.cause) <= rankOfCause(this.#own.health.cause))
          stateOf(peer).passedOverAt = this.#now;
      this.contactVersion += 1;
    }
    stateOf(this.#own).cause = cause;
    this.#deps.effects.notice({ kind: "health", node: this.#deps.self, cause });
    return true;
  }

  #causeWithoutFault(now: Millis): HealthCause | undefined {
    const relayed = this.unreachablePeers().map((node) => this.#peers.get(node)!);
    const isCutOff = (peer: Peer): boolean => now - peer.health.relayedSince >= connectMsMax;
    // After a partition, a node that finds a relay has stale data, and cannot read the other owners.
    const isLost = ({ health: { contactLosses, hasContact, contactChangedAt } }: Peer): boolean =>
      contactLosses > 0 && !hasContact && now - contactChangedAt >= connectMsMax;
    if (relayed.filter((one) => this.#isLocal(one.id) && (isCutOff(one) || isLost(one))).length > 1)
      return "poorly-connected";
    if (now < this.#flappingUntil) return "flapping";
    if (now < this.#heldUntil || this.#own.health.holdDown.remainingMs(now) > 0)
      return "recovering";
    // Its own replica cannot prove that a key is absent yet, so its updates need every other owner.
    const isNeeded = (node: NodeId): boolean =>
      this.#isLocal(node) && this.causeOf(node) !== "stalled-disk";
    if (this.#deps.isCatchingUp() && this.unreachablePeers().some(isNeeded)) return "recovering";
    return relayed.some(isCutOff) ? "partly-connected" : undefined;
  }

  #sample(now: Millis, elapsedMs: Millis): void {
    this.#sampledAt = now;
    this.#isOutdated = true;
    for (const peer of [this.#own, ...this.#peers.values()])
      if (now >= (peer.health.fullUntil ?? now)) stateOf(peer).fullUntil = undefined;
    const near = this.#neighbours.filter(({ health }) => health.hasContact);
    const roundTrips = near.flatMap(({ roundTripMs }) => roundTripMs ?? []);
    const reports = near.filter(isWorking).flatMap((peer) => peer.reports.latest ?? []);
    this.#roundTripMs = roundTrips.length === 0 ? 0 : Math.min(...roundTrips);
    this.#peerDiskMs = reports.length === 0 ? 0 : Math.min(...reports.map(({ diskMs }) => diskMs));
    this.delays.sample(elapsedMs, this.#roundTripMs, reports);
    if (this.delays.needsDiskProbe) {
      const bytes = new Uint8Array(1);
      this.#deps.effects.store({ kind: "save-meta", name: "disk-probe", bytes }, () => {});
    }
    // A congested link often loses contact briefly. If each loss erased its samples, it would never have enough.
    for (const peer of this.#peers.values())
      if (!peer.health.hasContact && now - peer.health.contactChangedAt >= sampleMs)
        stateOf(peer).sendDelay = new SendDelay();
    this.#links.sample(now, near);
  }

  #isPassedOver(peer: Peer): boolean {
    const rank = rankOf(peer);
    if (rank === 0) return false;
    const ring = this.#deps.ring();
    const isBetter = (other: Peer): boolean =>
      rankOf(other) < rank && ring.dcOf(other.id) === ring.dcOf(peer.id);
    return [this.#own, ...this.#peers.values()].some(isBetter);
  }

  /** A node compares itself only with the neighbours in its data centre. */
  get #neighbours(): readonly Peer[] {
    return this.#table.neighbours.filter(({ id }) => this.#isLocal(id));
  }

  #isLocal(node: NodeId): boolean {
    const ring = this.#deps.ring();
    return ring.dcOf(node) === ring.dcOf(ring.self);
  }
}

/** True if the report has nothing that changes a verdict before the next sample. */
function isQuiet(report: HealthReport): boolean {
  const { cause, missing, reached, isSilent, isCongested, holdDownMs } = report;
  if (cause !== undefined || isSilent || isCongested) return false;
  return missing.length + reached.length + holdDownMs === 0;
}

function markFull(peer: Peer, until: Millis): void {
  stateOf(peer).fullUntil = Math.max(until, peer.health.fullUntil ?? 0);
}

/** Returns the part of the record that this module writes. */
function stateOf(peer: Peer): HealthState {
  return peer.health;
}
