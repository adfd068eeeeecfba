/** Everything that this node knows about one node. */

import type { HealthCause, HealthReport } from "../base/health.ts";
import type { Millis, NodeId } from "../base/ids.ts";
import { SilenceTimer } from "../base/silence.ts";
import { pingIntervalMs, unresponsiveMs } from "../base/timeouts.ts";
import { rankOfCause, ranks } from "./causes.ts";
import { HoldDown } from "./hold-down.ts";
import { PhiAccrualDetector } from "./phi-accrual.ts";
import { SendDelay } from "./send-delay.ts";

export class Peer {
  readonly id: NodeId;
  /** Runs while a reply is due. `Health` reads it at 800 ms, and `Liveness` at 3 s. */
  readonly silence: SilenceTimer;
  isReplyDue = false;
  heardAt: Millis = Number.NEGATIVE_INFINITY;
  /** When a request last waited for the peer. */
  awaitedAt: Millis = Number.NEGATIVE_INFINITY;
  latencyMs = 1;
  /** A reply is overdue, and the peer has sent nothing since the request. */
  isOverdue = false;
  /** True while the node lacks most of its partitions. */
  isRebuilding = false;
  /** Set while its disk counts as full. It may have space again, so requests still ask it last. */
  fullUntil: Millis | undefined;

  // The fields of `Liveness`.
  isUp = false;
  /** Whether all outbound lanes are open. Undefined until the first connection attempt ends. */
  isLinkUp: boolean | undefined;
  /** A message has arrived since the link last went down, or since this node started. */
  hasSentMessage = false;
  /** When the peer last replied or connected, on the event loop's clock for silences. */
  idleSince: Millis = 0;
  /** Added to the silence before it is compared with the timeout for a suspicion. */
  silenceOffsetMs: Millis = 0;
  consecutiveTimeouts = 0;
  readonly phi = new PhiAccrualDetector();

  // The fields of `Pings` and `OwnerProbes`.
  /** Several can be in flight on a slow link. */
  unansweredPings: readonly { readonly sequence: number; readonly at: Millis }[] = [];
  /** The start time in the last probe reply on the current connection. */
  probedStart: Millis | undefined;
  probedAt: Millis = Number.NEGATIVE_INFINITY;
  /** When the peer last answered a probe or a request to an owner. */
  repliedAt: Millis = Number.NEGATIVE_INFINITY;
  probeWaiters: ((now: Millis) => void)[] = [];
  /** The start time of the process that has reported on this connection that it is stopping. */
  draining: Millis | undefined;

  // The fields of `Health`.
  readonly holdDown = new HoldDown();
  sendDelay = new SendDelay();
  report: HealthReport | undefined;
  /** When this node first saw each entry of `report.missing`. */
  missingSince: ReadonlyMap<NodeId, Millis> = new Map();
  /** The part of the last report to the peer whose change is sent at once. */
  announced = "";
  roundTripMs: Millis | undefined;
  probeClock: Millis = 0;
  /** The start time of a process that announced its shutdown, which is no outage. */
  stopping: Millis | undefined;
  /** True if the peer's messages arrive, but this node's do not. */
  isOneWay = false;
  /** True for a member that is up, gets this node's messages and answers them. */
  hasContact = false;
  contactChangedAt: Millis = Number.NEGATIVE_INFINITY;
  contactLosses = 0;
  relay: NodeId | undefined;
  relayedSince: Millis = 0;
  cause: HealthCause | undefined;
  /** True if its data centre has a node with a better verdict. */
  isPassedOver = false;
  passedOverAt: Millis = Number.NEGATIVE_INFINITY;

  #silenceReportedAt: Millis | undefined;
  #mayHaveRestarted = false;
  /** The start time of the last process with which this node had contact. */
  #contacted: Millis | undefined;

  constructor(id: NodeId, ping: () => void) {
    this.id = id;
    this.silence = new SilenceTimer(ping, pingIntervalMs, pingIntervalMs);
  }

  /** Reported before the peer counts as unresponsive, so that a relay is known by then. */
  get isMissing(): boolean {
    return !this.hasContact || this.silence.silentMs >= unresponsiveMs / 2;
  }

  /** False after a shutdown, until contact with the next process. Its first reports arrive earlier. */
  get shouldRespond(): boolean {
    return this.#contacted !== undefined && this.#contacted !== this.stopping;
  }

  /** The messages of a peer that does not get this node's are no replies. */
  silentMs(now: Millis): Millis {
    return this.isOneWay ? unresponsiveMs + now - this.contactChangedAt : this.silence.silentMs;
  }

  endSilence(): void {
    this.isReplyDue = false;
    this.silence.reset();
  }

  markFull(until: Millis): void {
    this.fullUntil = Math.max(until, this.fullUntil ?? 0);
  }

  /** The node may have restarted. */
  onLinkChanged(): void {
    this.#mayHaveRestarted = true;
    this.sendDelay = new SendDelay();
    this.probeClock = 0;
    this.probedStart = this.draining = undefined;
    this.probedAt = this.repliedAt = Number.NEGATIVE_INFINITY;
  }

  /** Returns false if the report is outdated. */
  accept(now: Millis, report: HealthReport): boolean {
    const { started = 0, sequence = 0 } = this.report ?? {};
    // A node that lost its directory can restart with an earlier time.
    if (report.started < started && !this.#mayHaveRestarted) return false;
    if (report.started === started && report.sequence <= sequence) return false;
    this.#mayHaveRestarted = false;
    this.report = report;
    if (report.fullForMs !== undefined) this.markFull(now + report.fullForMs);
    if (this.hasContact) this.#contacted = report.started;
    if (report.missing.length + this.missingSince.size > 0)
      this.missingSince = new Map(
        report.missing.map((id) => [id, this.missingSince.get(id) ?? now]),
      );
    // After a pause, the reports that waited in the socket arrive together, and prove nothing.
    this.#silenceReportedAt = report.isSilent ? (this.#silenceReportedAt ?? now) : undefined;
    this.isOneWay = now - (this.#silenceReportedAt ?? now) >= unresponsiveMs;
    this.sendDelay.onConfirmed(now, report.probeClock);
    return true;
  }

  /** The peer's own verdict, unless it has yet to learn of its hold-down. */
  reportedCause(now: Millis): HealthCause | undefined {
    const cause = this.report?.cause;
    if (rankOfCause(cause) > 0 || this.holdDown.remainingMs(now) === 0) return cause;
    return this.holdDown.isRepeated ? "flapping" : "recovering";
  }

  /** True if this peer misses `other`, and this node has heard from `other` since it learned that. */
  needsRelayTo(other: Peer): boolean {
    const since = this.missingSince.get(other.id);
    return since !== undefined && !other.isMissing && other.heardAt > since;
  }
}

/** Only a working peer is a standard for this node, so some node always counts as fast enough. */
export function isWorking({ cause }: Peer): boolean {
  return rankOfCause(cause) <= ranks.recovering || cause === "flapping";
}
