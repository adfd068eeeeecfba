/** The records of all nodes, with this node's own. */

import type { EventLoopView } from "../base/event-loop.ts";
import type { Millis, NodeId } from "../base/ids.ts";
import type { RingView } from "../ring/ring.ts";
import { currentMemberIds } from "../ring/ring-state.ts";
import { Peer } from "./peer.ts";

const neighboursMax = 4;
/** So much of the idle time before an unanswered request counts towards a suspicion. */
const idleMsMax = 1_000;

export class PeerTable {
  readonly own: Peer;
  /** The other current members. */
  readonly members = new Map<NodeId, Peer>();
  /** The peers that get a ping each second: those that follow this node in ID order, local ones first. */
  neighbours: readonly Peer[] = [];
  /** The peers whose replies to this node are overdue. */
  missing: readonly NodeId[] = [];
  /** The peers that owe a reply. */
  readonly due = new Set<Peer>();
  /** A link or a heartbeat can name a joining node before the ring does. */
  readonly #records = new Map<NodeId, Peer>();
  readonly #loop: EventLoopView;
  readonly #ping: (peer: Peer) => void;

  /** `ping` is called regularly for a silent peer. */
  constructor(self: NodeId, loop: EventLoopView, ping: (peer: Peer) => void) {
    this.#loop = loop;
    this.#ping = ping;
    this.own = Object.assign(this.of(self), { isUp: true, hasContact: true, latencyMs: 0 });
  }

  /** The clock for silences, which stops while this node cannot read replies. */
  get listeningMs(): Millis {
    return this.#loop.listeningMs(this.#loop.now);
  }

  of(node: NodeId): Peer {
    return this.#records.get(node) ?? this.#add(node);
  }

  /** A new member is up at once, so that the next write can use it, unless its connection has failed. */
  setRing(ring: RingView): void {
    for (const peer of this.members.values()) {
      if (ring.isMember(peer.id)) continue;
      this.members.delete(peer.id);
      this.due.delete(peer);
      this.#records.delete(peer.id);
    }
    for (const id of currentMemberIds(ring.state)) {
      if (id === ring.self || this.members.has(id)) continue;
      const peer = this.of(id);
      peer.isUp = peer.isLinkUp !== false;
      peer.hasContact = true;
      peer.idleSince = this.listeningMs;
      this.members.set(id, peer);
    }
    const distanceOf = ({ id }: Peer): number =>
      2 * Number(ring.dcOf(id) !== ring.dcOf(ring.self)) + Number(id < ring.self);
    this.neighbours = [...this.members.values()]
      .sort((a, b) => distanceOf(a) - distanceOf(b) || a.id - b.id)
      .slice(0, neighboursMax);
  }

  /** Starts a member's silence clock, unless it is running. */
  expectReply(peer: Peer): void {
    if (peer.isReplyDue || !this.members.has(peer.id)) return;
    const { listeningMs } = this;
    peer.isReplyDue = true;
    peer.silence.check(listeningMs);
    this.due.add(peer);
    if (!peer.isOneWay) peer.silenceOffsetMs = Math.min(idleMsMax, listeningMs - peer.idleSince);
    // Idle time must not count for phi, or peers that get few pings would be suspected sooner.
    if (listeningMs - peer.idleSince > idleMsMax) peer.phi.resetSilence(listeningMs - idleMsMax);
  }

  #add(node: NodeId): Peer {
    const peer: Peer = new Peer(node, () => this.#ping(peer));
    this.#records.set(node, peer);
    return peer;
  }
}
