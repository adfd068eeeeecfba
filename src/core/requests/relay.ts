/**
 * Replicates a write from another data centre within this one, using fallback nodes or hints for
 * unreachable owners. Acknowledges once the local write is durable and no other is pending. Only
 * one write and one ack cross between the data centres, regardless of the number of owners.
 */

import type { Millis, NodeId, RequestId } from "../base/ids.ts";
import type { StoreOutcome } from "../events.ts";
import type { ReplicaMessage } from "../messages.ts";
import { type FlightParts, PendingRequest, timeoutCheckIntervalMs } from "./pending-request.ts";
import { addHolders, placeCopies } from "./placement.ts";
import { Copies } from "./write-replicas.ts";

export type RelayedWrite = ReplicaMessage & { readonly kind: "write" };
type Outcome = (ReplicaMessage & { readonly kind: "write-reply" })["outcome"];

export class Relay extends PendingRequest {
  readonly #from: NodeId;
  readonly #message: RelayedWrite;
  #copies: Copies | undefined;
  #hasReplied = false;
  /** No client waits for a relay, so the coordinator may finish it early at any time. */
  override isAnswered = true;

  constructor(parts: FlightParts, id: RequestId, from: NodeId, message: RelayedWrite) {
    super(parts, id);
    this.#from = from;
    this.#message = message;
  }

  start(now: Millis): Millis {
    const { liveness, out } = this.parts;
    const { key, versions, round, relay, deadlineMs } = this.#message;
    const ring = this.parts.ring();
    const partition = ring.partitionOf(key);
    const placement = placeCopies({ ring, partition, liveness, strict: false });
    const [own] = placement.copies;
    if (own === undefined || !own.isHolder) {
      this.#reply("not-owner", undefined);
      this.end();
      return now;
    }
    // The sender may have a newer ring with additional owners.
    addHolders(
      placement,
      relay.filter((node) => ring.dcOf(node) === ring.dcOf(ring.self)),
    );
    this.#copies = new Copies(this.parts, own, {
      id: this.id,
      key,
      w: placement.copies.length,
      deadlineMs,
      placement,
      trace: undefined,
      settle: () => this.#settle(),
    });
    out.store({ kind: "merge", entries: [{ key, versions }], round }, (outcome) =>
      this.#stored(outcome),
    );
    this.#copies.send(now, { versions, round });
    return now + timeoutCheckIntervalMs;
  }

  receive(now: Millis, from: NodeId, message: ReplicaMessage): void {
    if (message.kind !== "write-reply" || this.isOver) return;
    const { outcome, failure = "" } = message;
    this.#copies?.acknowledge(now, from, outcome === "stored" ? undefined : outcome + failure);
    this.#settle();
  }

  wake(now: Millis): Millis {
    const { missAfterMs, hintAfterMs } = this.parts.tuning;
    this.#copies?.look(now, missAfterMs);
    if ((this.#copies?.waitedMs(now) ?? 0) >= hintAfterMs) this.hurry(now);
    else this.#settle();
    return now + timeoutCheckIntervalMs;
  }

  override hurry(now: Millis): void {
    this.#copies?.giveUp(now);
    this.#settle();
  }

  #stored(outcome: StoreOutcome): void {
    const own = this.#copies?.own;
    if (own === undefined || this.isOver) return;
    if (outcome.kind === "merged" && outcome.stale === 0) own.state = "acked";
    else {
      own.state = "failed";
      const isStale = outcome.kind === "merged";
      const code = outcome.kind === "failed" ? outcome.code : undefined;
      this.#reply(isStale ? "stale-round" : "refused", code);
    }
    this.#settle();
  }

  #settle(): void {
    const copies = this.#copies;
    if (this.isOver || copies === undefined) return;
    if (copies.own.state === "waiting" || copies.isAwaited() || copies.isKeeping) return;
    if (copies.own.state === "acked") this.#reply("stored", undefined);
    this.end();
  }

  #reply(outcome: Outcome, failure: string | undefined): void {
    if (this.#hasReplied) return;
    this.#hasReplied = true;
    const { request } = this.#message;
    this.parts.out.send(this.#from, { kind: "write-reply", request, outcome, failure });
  }
}
