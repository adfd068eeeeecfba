/**
 * Decides which peers are up, from this node's own connections and the silence clocks. Liveness affects
 * request routing, never ownership. A silent peer is suspected only if a reply is due, because most
 * pairs of nodes in a large cluster rarely exchange messages. A suspect counts as down.
 */
import type { Millis, NodeId } from "../base/ids.ts";
import type { Peer } from "./peer.ts";
import type { PeerTable } from "./peer-table.ts";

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
  /** Maximum past idle time that counts towards suspecting a peer that other nodes suspect. */
  reportedSilenceMs: 2_000,
  /** After this many consecutive request timeouts, a peer is suspected in 1/3 of the usual time. */
  consecutiveTimeoutsMax: 8,
} as const;

export class Liveness {
  /** Changes whenever a peer goes up or down. */
  version = 0;
  readonly #table: PeerTable;

  constructor(table: PeerTable) {
    this.#table = table;
  }

  suspects(): NodeId[] {
    return [...this.#table.members.values()].filter(({ isUp }) => !isUp).map(({ id }) => id);
  }

  /** Call for a message that shows that the peer gets this node's messages. */
  onReply(peer: Peer): void {
    peer.idleSince = this.#table.listeningMs;
    peer.silenceOffsetMs = 0;
    peer.consecutiveTimeouts = 0;
    peer.hasSentMessage = true;
    // Messages arrive on the peer's own connections. Without an outbound link, requests to the peer
    // would be dropped.
    if (peer.isLinkUp !== false) this.#setUp(peer, true);
  }

  /** Shortens the timeout of a peer that other nodes already suspect. */
  onSuspectReported(now: Millis, peer: Peer): void {
    const idleMs = Math.min(tuning.reportedSilenceMs, this.#table.listeningMs - peer.idleSince);
    peer.silenceOffsetMs = Math.max(peer.silenceOffsetMs, idleMs - peer.silentMs(now));
  }

  onLinkChanged(now: Millis, peer: Peer, isUp: boolean): void {
    peer.isLinkUp = isUp;
    peer.hasSentMessage &&= isUp;
    if (isUp) {
      // A new connection gets the whole timeout.
      peer.idleSince = this.#table.listeningMs;
      peer.silenceOffsetMs = -peer.silentMs(now);
      peer.isOverdue = false;
      peer.phi.resetSilence(peer.idleSince);
    }
    if (peer.hasSentMessage || !isUp) this.#setUp(peer, isUp);
  }

  tick(now: Millis): void {
    for (const peer of this.#table.members.values())
      if (peer.isUp && (peer.isReplyDue || peer.isOneWay) && this.#isSuspect(now, peer))
        this.#setUp(peer, false);
  }

  #isSuspect(now: Millis, peer: Peer): boolean {
    const { silenceMs, latencyFactor, phiMax, consecutiveTimeoutsMax } = tuning;
    const { phi, latencyMs, consecutiveTimeouts } = peer;
    const { listeningMs, members } = this.#table;
    const silentMs = peer.silentMs(now) + peer.silenceOffsetMs;
    const timeoutMs = silenceMs + Math.min(silenceMs, latencyFactor * latencyMs);
    if (silentMs > timeoutMs && (!phi.hasEnoughSamples || phi.valueAt(listeningMs) > phiMax))
      return true;
    // Early suspicion reroutes requests. With no other peer up it would only fail them, for
    // example if one of three nodes stalls for a second while another restarts.
    return (
      consecutiveTimeouts >= consecutiveTimeoutsMax &&
      silentMs > timeoutMs / 3 &&
      [...members.values()].some((other) => other !== peer && other.isUp)
    );
  }

  #setUp(peer: Peer, isUp: boolean): void {
    if (peer.isUp === isUp || !this.#table.members.has(peer.id)) return;
    peer.isUp = isUp;
    this.version += 1;
  }
}
