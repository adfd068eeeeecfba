/**
 * Chooses a key's first owner by the health verdicts, and probes an idle owner before it gets a
 * request, because an update that reaches a frozen or stopping node cannot be sent again.
 */

import { ranks } from "../base/health.ts";
import type { Millis, NodeId, Partition } from "../base/ids.ts";
import { pingIntervalMs, silentOwnerMs } from "../base/timeouts.ts";
import type { MessageOf } from "../messages.ts";
import type { NodeContext } from "../node-context.ts";
import { majorityOf } from "../ring/consistent-buckets.ts";
import { supports } from "../ring/features.ts";
import { currentMemberIds } from "../ring/ring-state.ts";

const tuning = {
  /** A node that has not replied for this long is probed before it gets a request. */
  idleMs: silentOwnerMs,
  /** How long a stopping node waits for its peers to confirm that they forward nothing more. */
  drainMs: 500,
} as const;

class Owner {
  /** The start time in the last probe reply on the current connection. */
  started: Millis | undefined;
  repliedAt: Millis = Number.NEGATIVE_INFINITY;
  probedAt: Millis = Number.NEGATIVE_INFINITY;
  /** The start time of the process that reported that it is stopping. */
  drainingStarted: Millis | undefined;
  waiters: ((now: Millis) => void)[] = [];
}

const noNodes: readonly NodeId[] = [];

export class OwnerProbes {
  readonly #deps: NodeContext;
  readonly #owners = new Map<NodeId, Owner>();
  #drain: { readonly endsAt: Millis; readonly unconfirmed: Set<NodeId> } | undefined;

  constructor(deps: NodeContext) {
    this.#deps = deps;
  }

  /** False if the node is stopping, or if neither this node nor a relay reaches it. */
  isUsable(node: NodeId): boolean {
    const { self, health } = this.#deps;
    if (node === self) return true;
    const isReached = health.isResponsive(node) || health.relayFor(node) !== undefined;
    return isReached && this.#ownerOf(node).drainingStarted === undefined;
  }

  /**
   * Returns the first of the usable owners with the lowest rank. This node ranks itself as its peers
   * do, not by the state of the partition, so that all pick the same owner.
   */
  firstUsable(owners: readonly NodeId[], excluded = noNodes): NodeId | undefined {
    let first: NodeId | undefined;
    let lowestRank = Number.POSITIVE_INFINITY;
    for (const node of owners) {
      if (excluded.includes(node) || !this.isUsable(node)) continue;
      const rank = this.#rankOf(node, owners);
      if (rank === 0) return node;
      if (rank < lowestRank) [first, lowestRank] = [node, rank];
    }
    return first;
  }

  /** The first owner in this node's data centre. */
  firstOwnerOf(partition: Partition): NodeId | undefined {
    return this.firstUsable(this.#deps.ring().localOwners(partition));
  }

  /** Returns the node's start time if it has replied recently. Otherwise call `probe`. */
  startedOf(now: Millis, node: NodeId): Millis | undefined {
    const { started, repliedAt } = this.#ownerOf(node);
    return now - repliedAt < tuning.idleMs ? started : undefined;
  }

  /** Calls `onReply` if the node replies before it counts as unresponsive. */
  probe(now: Millis, node: NodeId, onReply: (now: Millis) => void): void {
    const owner = this.#ownerOf(node);
    if (owner.waiters.push(onReply) === 1) this.#sendProbe(now, node, owner);
  }

  /** Call regularly while a reply is due. Returns how long the node has been silent. */
  watch(now: Millis, node: NodeId): Millis {
    const { health, markers } = this.#deps;
    const owner = this.#ownerOf(node);
    // The probe may have been lost, although other replies arrive.
    if (
      owner.waiters.length > 0 &&
      markers.poll(now, node, "data", owner.probedAt + pingIntervalMs) === "cleared"
    )
      this.#sendProbe(now, node, owner);
    if (!health.isResponsive(node)) owner.waiters = [];
    return health.expectReply(now, node);
  }

  recordReply(now: Millis, node: NodeId): void {
    this.#ownerOf(node).repliedAt = now;
  }

  receive(now: Millis, from: NodeId, message: MessageOf<"probe" | "probe-reply">): void {
    const { effects, started, startedOf } = this.#deps;
    if (message.started < (startedOf(from) ?? 0)) return;
    const owner = this.#ownerOf(from);
    if (message.started !== owner.drainingStarted) owner.drainingStarted = undefined;
    if (message.kind === "probe") {
      if (message.isDraining) owner.drainingStarted = message.started;
      effects.send(from, { kind: "probe-reply", started, isDraining: message.isDraining });
      return;
    }
    // The peer's earlier requests came on the same connection, so they have all been answered.
    if (message.isDraining) this.#drain?.unconfirmed.delete(from);
    owner.started = message.started;
    this.recordReply(now, from);
    for (const onReply of owner.waiters.splice(0)) onReply(now);
  }

  /** The node may have restarted. */
  onLinkChanged(node: NodeId): void {
    const { waiters } = this.#ownerOf(node);
    this.#owners.set(node, Object.assign(new Owner(), { waiters }));
  }

  /** Tells the peers to forward no more updates. */
  drain(now: Millis): void {
    const { self, liveness, ring } = this.#deps;
    if (!supports(ring().state, "ownerUpdates")) return;
    const peers = currentMemberIds(ring().state).filter((id) => id !== self && liveness.isLive(id));
    this.#drain = { endsAt: now + tuning.drainMs, unconfirmed: new Set(peers) };
    for (const node of peers) this.#sendProbe(now, node, this.#ownerOf(node));
  }

  get isDrained(): boolean {
    return (this.#drain?.unconfirmed.size ?? 0) === 0;
  }

  tick(now: Millis): void {
    if (this.#drain !== undefined && now >= this.#drain.endsAt) this.#drain.unconfirmed.clear();
  }

  #rankOf(node: NodeId, owners: readonly NodeId[]): number {
    const { self, health, liveness } = this.#deps;
    if (node === self && this.#drain !== undefined) return ranks.stopping;
    // A partition can leave every owner poorly connected, also those on the side of the majority.
    if (health.causeOf(node) === "poorly-connected") {
      const reached = owners.filter((owner) => this.isUsable(owner) && health.reaches(node, owner));
      if (reached.length < majorityOf(owners)) return ranks["cut-off"];
    }
    return Math.max(health.rankOf(node), liveness.isRebuilding?.(node) ? ranks.rebuilding : 0);
  }

  #sendProbe(now: Millis, node: NodeId, owner: Owner): void {
    const { effects, started } = this.#deps;
    owner.probedAt = now;
    const isDraining = this.#drain !== undefined;
    effects.send(node, { kind: "probe", started, isDraining, clock: now });
  }

  #ownerOf(node: NodeId): Owner {
    let owner = this.#owners.get(node);
    if (owner === undefined) {
      owner = new Owner();
      this.#owners.set(node, owner);
    }
    return owner;
  }
}
