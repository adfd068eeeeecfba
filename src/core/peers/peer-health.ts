/** What this node knows about one peer: its silence, its outages and its latest report. */

import { type HealthCause, type HealthReport, rankOfCause, ranks } from "../base/health.ts";
import type { Millis, NodeId } from "../base/ids.ts";
import { SilenceTimer } from "../base/silence.ts";
import { pingIntervalMs, unresponsiveMs } from "../base/timeouts.ts";
import { HoldDown } from "./hold-down.ts";
import { SendDelay } from "./send-delay.ts";

export class PeerHealth {
  readonly id: NodeId;
  readonly silence: SilenceTimer;
  readonly holdDown = new HoldDown();
  sendDelay = new SendDelay();
  report: HealthReport | undefined;
  /** When this node first saw each entry of `report.missing`. */
  missingSince: ReadonlyMap<NodeId, Millis> = new Map();
  /** The part of the last report to the peer whose change is sent at once. */
  announced = "";
  isReplyDue = false;
  heardAt: Millis = Number.NEGATIVE_INFINITY;
  /** When a request last waited for the peer. */
  awaitedAt: Millis = Number.NEGATIVE_INFINITY;
  roundTripMs: Millis | undefined;
  probeClock: Millis = 0;
  /** The start time of a process that announced its shutdown, which is no outage. */
  stopping: Millis | undefined;
  /** True if the peer's messages arrive, but this node's do not. */
  isOneWay = false;

  /** `Health` derives these on each update. */
  hasContact = true;
  contactChangedAt: Millis = Number.NEGATIVE_INFINITY;
  contactLosses = 0;
  relay: NodeId | undefined;
  relayedSince: Millis = 0;
  cause: HealthCause | undefined;
  passedOverAt: Millis = 0;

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

  onMessage(now: Millis): void {
    this.heardAt = now;
    this.isReplyDue = false;
    this.silence.reset();
  }

  onLinkChanged(): void {
    this.#mayHaveRestarted = true;
    this.sendDelay = new SendDelay();
    this.probeClock = 0;
  }

  /** Returns false if the report is outdated. */
  accept(now: Millis, report: HealthReport): boolean {
    const { started = 0, sequence = 0 } = this.report ?? {};
    // A node that lost its directory can restart with an earlier time.
    if (report.started < started && !this.#mayHaveRestarted) return false;
    if (report.started === started && report.sequence <= sequence) return false;
    this.#mayHaveRestarted = false;
    this.report = report;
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
}

/** Only a working peer is a standard for this node, so some node always counts as fast enough. */
export function isWorking({ cause }: PeerHealth): boolean {
  return rankOfCause(cause) <= ranks.recovering || cause === "flapping";
}
