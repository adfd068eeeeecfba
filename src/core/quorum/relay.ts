/**
 * Relays a write from another data centre to the local owners, using fallback nodes or hints for
 * unreachable owners. The relay acknowledges once its own copy is durable and no replica write is
 * pending. Only one write and one ack cross between the data centres, for any number of owners.
 */

import type { Millis, NodeId, RequestId } from "../base/ids.ts";
import type { StoreOutcome } from "../events.ts";
import type { MessageOf, ReplicaMessage } from "../messages.ts";
import {
  PendingRequest,
  type RequestDeps,
  timeoutCheckIntervalMs,
} from "../requests/pending-request.ts";
import { addOwners } from "../requests/placement.ts";
import { WriteReplicas } from "./write-replicas.ts";

export type RelayedWrite = MessageOf<"write">;
type Outcome = MessageOf<"write-reply">["outcome"];

export class PendingRelay extends PendingRequest {
  readonly #senderId: NodeId;
  readonly #message: RelayedWrite;
  #replicas: WriteReplicas | undefined;
  #hasReplied = false;
  /** No client waits for a relayed write, so the coordinator may end it early under load. */
  override isAnswered = true;

  constructor(deps: RequestDeps, id: RequestId, from: NodeId, message: RelayedWrite) {
    super(deps, id);
    this.#senderId = from;
    this.#message = message;
  }

  start(now: Millis): Millis {
    const { placements, effects } = this.deps;
    const { key, versions, round, relay, deadlineMs } = this.#message;
    const ring = this.deps.ring();
    const partition = ring.partitionOf(key);
    const placement = placements.placeWrite(ring, partition, false);
    const [local] = placement.writes;
    if (local === undefined || !local.isReplica) {
      this.#reply("not-owner", undefined);
      this.end();
      return now;
    }
    // Also write to the owners that the sender listed, because its ring may be newer.
    const localOwners = relay.filter((node) => ring.dcOf(node) === ring.dcOf(ring.self));
    addOwners(placement, localOwners);
    this.#replicas = new WriteReplicas(this.deps, local, {
      id: this.id,
      key,
      w: placement.writes.length,
      deadlineMs,
      placement,
      trace: undefined,
      listener: this,
    });
    effects.store({ kind: "replicate", writes: [this.#message] }, (outcome) =>
      this.#onStoreOutcome(outcome),
    );
    this.#replicas.send(now, { versions, round });
    return now + timeoutCheckIntervalMs;
  }

  receive(now: Millis, from: NodeId, message: ReplicaMessage): void {
    if (message.kind !== "write-reply" || this.isDone) return;
    const { outcome, failure = "" } = message;
    this.#replicas?.acknowledge(now, from, outcome === "stored" ? undefined : outcome + failure);
    this.#finishIfDone();
  }

  onTimer(now: Millis): Millis {
    const { replicaTimeoutMs, hintAfterMs } = this.deps.tuning;
    this.#replicas?.checkTimeouts(now, replicaTimeoutMs);
    if ((this.#replicas?.waitedMs(now) ?? 0) >= hintAfterMs) this.finishEarly(now);
    else this.#finishIfDone();
    return now + timeoutCheckIntervalMs;
  }

  onHintOutcome(): void {
    this.#finishIfDone();
  }

  override finishEarly(now: Millis): void {
    this.#replicas?.convertPendingToHints(now);
    this.#finishIfDone();
  }

  #onStoreOutcome(outcome: StoreOutcome): void {
    const local = this.#replicas?.localWrite;
    if (local === undefined || this.isDone) return;
    const rejection = outcome.kind === "replicated" ? outcome.rejected[0]?.reason : outcome;
    if (rejection === undefined) local.state = "acked";
    else {
      local.state = "failed";
      const isStale = rejection.kind === "stale-round";
      const code = rejection.kind === "failed" ? rejection.code : undefined;
      this.#reply(isStale ? "stale-round" : "refused", code);
    }
    this.#finishIfDone();
  }

  #finishIfDone(): void {
    const replicas = this.#replicas;
    if (this.isDone || replicas === undefined) return;
    if (
      replicas.localWrite.state === "waiting" ||
      replicas.hasPendingAcks() ||
      replicas.hasPendingHints
    )
      return;
    if (replicas.localWrite.state === "acked") this.#reply("stored", undefined);
    this.end();
  }

  #reply(outcome: Outcome, failure: string | undefined): void {
    if (this.#hasReplied) return;
    this.#hasReplied = true;
    const { request } = this.#message;
    this.deps.effects.send(this.#senderId, { kind: "write-reply", request, outcome, failure });
  }
}
