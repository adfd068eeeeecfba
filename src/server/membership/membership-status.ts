/**
 * Tracks this node's membership state. If the node was removed while it was down, its peers refuse
 * its connections. The node then fetches the ring from a peer and learns that it was removed.
 */
import type { NodeId } from "../../model/base/ids.ts";
import { protocolVersionMax } from "../../model/base/protocol-version.ts";
import type { Member, RingState } from "../../model/ring/ring-state.ts";
import type { OutboundAuth } from "../auth/authenticator.ts";
import { fetchRingReport } from "./ring-report.ts";

export interface MembershipStatusDeps {
  readonly self: NodeId;
  readonly auth: OutboundAuth;
  now(): number;
  /** Called if this node is removed from the ring before its join is committed. */
  onJoinAborted(): void;
  onLeft(): void;
  /** Called with the ring that was fetched from peer `from`. */
  onRing(from: NodeId, state: RingState): void;
}

const fetchIntervalMsMin = 2_000;
const fetchTimeoutMs = 5_000;

export class MembershipStatus {
  readonly #joined = Promise.withResolvers<void>();
  readonly #left = Promise.withResolvers<void>();
  readonly #upgraded = Promise.withResolvers<void>();
  /** Resolves when the node is a member: at once, unless an operator must first commit the join. */
  readonly joined = this.#joined.promise;
  /** Resolves when the node has left the cluster or was removed. */
  readonly left = this.#left.promise;
  /** Resolves when the cluster uses the newest protocol of this release. */
  readonly upgraded = this.#upgraded.promise;
  readonly #deps: MembershipStatusDeps;
  #state: Member["state"] = "joining";
  #nextRingFetchAt = 0;
  #members: readonly Member[] = [];

  constructor(ring: RingState, deps: MembershipStatusDeps) {
    this.#deps = deps;
    this.setRing(ring);
  }

  get state(): Member["state"] {
    return this.#state;
  }

  setRing({ members, protocol }: RingState): void {
    if (protocol >= protocolVersionMax) this.#upgraded.resolve();
    this.#members = members;
    const before = this.#state;
    const member = members.find(({ id }) => id === this.#deps.self);
    this.#state = member?.state ?? "left";
    if (this.#state === "member" || this.#state === "leaving") this.#joined.resolve();
    if (this.#state !== "left" || before === "left") return;
    if (before === "joining") this.#deps.onJoinAborted();
    else {
      this.#deps.onLeft();
      this.#left.resolve();
    }
  }

  /** Fetches the ring from the peer at `address`, which refused the local node as a non-member. */
  async fetchRing(address: string): Promise<void> {
    const { auth, now } = this.#deps;
    if (now() < this.#nextRingFetchAt || this.#state === "left") return;
    // A node and its pending replacement can share an address. Skip the fetch in that case, because
    // either of them may have refused the connection.
    const membersAtAddress = this.#members.filter(
      (one) => one.address === address && one.state !== "left",
    );
    if (membersAtAddress.length > 1) return;
    this.#nextRingFetchAt = now() + fetchIntervalMsMin;
    const report = await fetchRingReport(address, auth, fetchTimeoutMs);
    if (report !== undefined) this.#deps.onRing(report.node.id, report.ring);
  }
}
