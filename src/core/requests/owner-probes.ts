/**
 * Tracks which owners answer. An update that reaches a frozen or stopping node cannot be sent again,
 * so requests avoid such a node before the failure detector suspects it.
 */

import type { Millis, NodeId } from "../base/ids.ts";
import type { MessageOf } from "../messages.ts";
import type { NodeContext } from "../node-context.ts";
import { supports } from "../ring/features.ts";
import { currentMemberIds } from "../ring/ring-state.ts";

const tuning = {
  /** A node that has not replied for this long is probed before it gets a request. */
  idleMs: 1_000,
  probeIntervalMs: 200,
  /** A node that is silent for this long, while a reply is due, is skipped until it replies. */
  unresponsiveMs: 800,
  /** A longer gap between two checks is a local stall, and does not count as silence. */
  checkGapMsMax: 150,
  /** How long a stopping node waits for its peers to confirm that they forward nothing more. */
  drainMs: 500,
} as const;

class Owner {
  /** The start time in the last probe reply on the current connection. */
  started: Millis | undefined;
  repliedAt: Millis = Number.NEGATIVE_INFINITY;
  probedAt: Millis = Number.NEGATIVE_INFINITY;
  checkedAt: Millis | undefined;
  silentMs = 0;
  isDraining = false;
  waiters: ((now: Millis) => void)[] = [];
}

export class OwnerProbes {
  readonly #deps: NodeContext;
  readonly #owners = new Map<NodeId, Owner>();
  #drain: { readonly endsAt: Millis; readonly unconfirmed: Set<NodeId> } | undefined;

  constructor(deps: NodeContext) {
    this.#deps = deps;
  }

  /** False if the node is down, unresponsive or stopping. */
  isUsable(node: NodeId): boolean {
    return node === this.#deps.self || (this.isResponsive(node) && !this.#ownerOf(node).isDraining);
  }

  /**
   * Rebuilding nodes come last. This node ranks itself as its peers do, not by the state of the
   * partition, so that all pick the same owner.
   */
  firstUsable(owners: readonly NodeId[], excluded: readonly NodeId[]): NodeId | undefined {
    let rebuilding: NodeId | undefined;
    for (const node of owners) {
      if (excluded.includes(node) || !this.isUsable(node)) continue;
      if (!this.#deps.liveness.isRebuilding?.(node)) return node;
      rebuilding ??= node;
    }
    return rebuilding;
  }

  /** True if the peers send new requests to another of these owners than this node. */
  prefersPeer(owners: readonly NodeId[]): boolean {
    const { self } = this.#deps;
    return (this.firstUsable(owners, this.#drain === undefined ? [] : [self]) ?? self) !== self;
  }

  /** A node that has left can still be live, but this node refuses its replies. */
  isResponsive(node: NodeId): boolean {
    const { ring, liveness } = this.#deps;
    if (!ring().isMember(node) || !liveness.isLive(node)) return false;
    return this.#ownerOf(node).silentMs < tuning.unresponsiveMs;
  }

  /** Returns the node's start time if it has replied recently. Otherwise call `probe`. */
  startedOf(now: Millis, node: NodeId): Millis | undefined {
    const { started, repliedAt } = this.#ownerOf(node);
    return now - repliedAt < tuning.idleMs ? started : undefined;
  }

  repliedAt(node: NodeId): Millis {
    return this.#ownerOf(node).repliedAt;
  }

  /** Calls `onReply` if the node replies before it counts as unresponsive. */
  probe(now: Millis, node: NodeId, onReply: (now: Millis) => void): void {
    const owner = this.#ownerOf(node);
    if (owner.waiters.push(onReply) === 1) this.#sendProbe(now, node, owner);
  }

  /** Call regularly while a reply is due. Returns how long the node has been silent. */
  watch(now: Millis, node: NodeId): Millis {
    const owner = this.#ownerOf(node);
    owner.silentMs += Math.min(tuning.checkGapMsMax, now - (owner.checkedAt ?? now));
    owner.checkedAt = now;
    if (owner.silentMs >= tuning.unresponsiveMs) owner.waiters = [];
    // Waiters need the reply to a probe, which may have been lost although other replies arrive.
    const sinceAt =
      owner.waiters.length > 0 ? owner.probedAt : Math.max(owner.probedAt, owner.repliedAt);
    if (now - sinceAt >= tuning.probeIntervalMs) this.#sendProbe(now, node, owner);
    return owner.silentMs;
  }

  recordReply(now: Millis, node: NodeId): void {
    const owner = this.#ownerOf(node);
    owner.repliedAt = now;
    owner.checkedAt = undefined;
    owner.silentMs = 0;
  }

  receive(now: Millis, from: NodeId, message: MessageOf<"probe" | "probe-reply">): void {
    const { effects, started, startedOf } = this.#deps;
    if (message.started < (startedOf(from) ?? 0)) return;
    const owner = this.#ownerOf(from);
    if (message.kind === "probe") {
      owner.isDraining ||= message.isDraining;
      effects.send(from, { kind: "probe-reply", started, isDraining: message.isDraining });
      return;
    }
    // The peer's earlier requests came on the same connection, so they have all been answered.
    if (message.isDraining) this.#drain?.unconfirmed.delete(from);
    if (owner.started !== undefined && owner.started !== message.started) owner.isDraining = false;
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
    for (const [node, { silentMs }] of this.#owners)
      if (silentMs >= tuning.unresponsiveMs && this.#deps.liveness.isLive(node))
        this.watch(now, node);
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
