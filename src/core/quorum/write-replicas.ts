/**
 * Replicates one write within the local data centre: tracks acknowledgements, replaces failed
 * replicas with fallback nodes, and stores local hints as a last resort.
 */

import type { Millis, NodeId, RequestId } from "../base/ids.ts";
import type { Key } from "../base/key.ts";
import type { ReplicaMessage } from "../messages.ts";
import type { RequestDeps } from "../requests/pending-request.ts";
import {
  ackCountOf,
  assignFallback,
  currentOwnersBit,
  pendingOwnersBit,
  type ReplicaWrite,
  tallyOf,
  targetsOf,
  updateOwners,
  type WritePlacement,
} from "../requests/placement.ts";
import { evaluateJointQuorum, type QuorumStatus, type QuorumTally } from "../requests/quorum.ts";
import type { Trace } from "../requests/trace.ts";
import type { RingView } from "../ring/ring.ts";
import type { Versions } from "../versions/versions.ts";

/** What replicas receive: the key's new versions, and the sender's tombstone GC round number. */
export interface WritePayload {
  readonly versions: Versions;
  readonly round: number;
}

/** Resend interval for a pending owner, which may still be starting or lack the new ring. */
const resendMs = 200;
const noHints: readonly NodeId[] = [];
const emptyTally: QuorumTally = { need: 0, asked: 0, acked: 0, failed: 0 };

export interface WriteRequest {
  readonly id: RequestId;
  readonly key: Key;
  readonly deadlineMs: Millis;
  readonly trace: Trace | undefined;
}

export interface WriteReplicasOptions extends WriteRequest {
  readonly w: number;
  readonly placement: WritePlacement;
  /** Called after a local hint is stored or fails, which may change the quorum status. */
  readonly listener: { onHintOutcome(now: Millis): void };
}

export class WriteReplicas {
  readonly #deps: RequestDeps;
  readonly #options: WriteReplicasOptions;
  /** The coordinator's own write. */
  readonly localWrite: ReplicaWrite;
  payload: WritePayload | undefined;
  /** True once a local hint was stored, or may have been. */
  mayHaveStoredHint = false;
  #sentAt: Millis = 0;
  #resentAt: Millis = 0;
  #pendingHintCount = 0;
  /** If true, failed writes become local hints instead of going to fallback nodes. */
  #areFallbacksStopped = false;
  /** The ring that was used to determine the current and pending owners. */
  #ring: RingView;

  constructor(deps: RequestDeps, localWrite: ReplicaWrite, options: WriteReplicasOptions) {
    this.#deps = deps;
    this.localWrite = localWrite;
    this.#options = options;
    this.#ring = options.placement.options.ring;
  }

  quorumStatus(): QuorumStatus {
    const { placement, w } = this.#options;
    const current = tallyOf(placement, currentOwnersBit, w) ?? emptyTally;
    return evaluateJointQuorum(current, tallyOf(placement, pendingOwnersBit, w));
  }

  /** True if the partition was moving when the write was placed. */
  get isMoving(): boolean {
    const { ring, partition } = this.#options.placement.options;
    return ring.pendingOwners(partition) !== undefined;
  }

  /** After a ring change, sends the write to the new owners and requires a quorum of them. */
  reroute(): void {
    const ring = this.#deps.ring();
    if (ring === this.#ring || this.payload === undefined) return;
    this.#ring = ring;
    for (const write of updateOwners(this.#options.placement, ring))
      this.#send(write, this.payload);
  }

  /** Describes the unmet quorum for an error message, for example "1 of 2 acks". */
  describeShortfall(): string {
    const { placement, w } = this.#options;
    const current = tallyOf(placement, currentOwnersBit, w) ?? emptyTally;
    const pending = tallyOf(placement, pendingOwnersBit, w);
    if (current.acked < current.need || pending === undefined) return formatAcks(current);
    return `${formatAcks(pending)} among the partition's pending owners`;
  }

  get writes(): readonly ReplicaWrite[] {
    return this.#options.placement.writes;
  }

  ackCount(): number {
    return ackCountOf(this.#options.placement);
  }

  /** Sends the write to the other replicas without waiting for local durability. */
  send(now: Millis, payload: WritePayload): void {
    const { writes, localHintTargets } = this.#options.placement;
    this.payload = payload;
    this.#sentAt = now;
    this.#resentAt = now;
    // Share one message object between owners, so that it is encoded once.
    const plain = this.#messageFor(noHints, payload);
    for (const write of writes) {
      if (write === this.localWrite) continue;
      if (write.hintFor.length === 0) this.#deps.effects.send(write.node, plain);
      else this.#send(write, payload);
    }
    if (localHintTargets.length > 0)
      this.#storeHints(localHintTargets, this.#options.placement.localHintSets);
  }

  /** Records a replica's reply. `refusal` is its error, or undefined on success. */
  acknowledge(now: Millis, from: NodeId, refusal: string | undefined): void {
    const write = this.#options.placement.writes.find(({ node }) => node === from);
    if (write === undefined || write.state === "acked") return;
    this.#options.trace?.add(now, from, refusal ?? "durable");
    if (refusal === undefined) write.state = "acked";
    // During a move, either node may be an epoch behind. A resend or a reroute then follows.
    else if (refusal !== "not-owner" || !this.isMoving) this.markFailed(write);
  }

  /** Sends the write to a fallback node for each down or slow replica. Late acks still count. */
  checkTimeouts(now: Millis, slowAfterMs: Millis): void {
    if (this.payload === undefined) return;
    const { liveness } = this.#deps;
    const isSlow = now - this.#sentAt >= slowAfterMs;
    if (now - this.#resentAt >= resendMs) this.#resendToNewOwners(now, this.payload);
    for (const write of [...this.#options.placement.writes]) {
      if (write.state !== "waiting" || write === this.localWrite) continue;
      if (!liveness.isLive(write.node)) {
        if (this.#keepsWaitingFor(write)) continue;
        this.#options.trace?.add(now, write.node, "is down");
        this.markFailed(write);
      } else if (isSlow && !write.isReplaced && !this.#areFallbacksStopped) {
        liveness.recordTimeout(write.node, now);
        // Request hints for every owner that is still awaited. With a hint for this owner only,
        // the fallback node would stop counting if this owner acknowledged late.
        write.isReplaced = this.#sendToFallback(this.#awaitedOwners());
      }
    }
  }

  /** Redirects a failed write to a fallback node, or stores it as a local hint. */
  markFailed(write: ReplicaWrite): void {
    write.state = "failed";
    if (write.isReplaced) return;
    write.isReplaced = true;
    const uncovered = targetsOf(write).filter((owner) => !this.#sendToFallback([owner]));
    const targets = uncovered.filter((owner) => owner !== this.#deps.self);
    this.#storeHints(targets, 0);
  }

  stopUsingFallbacks(): void {
    this.#areFallbacksStopped = true;
  }

  hasPendingAcks(): boolean {
    return this.#options.placement.writes.some(
      (write) => write.state === "waiting" && write !== this.localWrite,
    );
  }

  get hasPendingHints(): boolean {
    return this.#pendingHintCount > 0;
  }

  /** Returns the time since the write was sent, or 0 if it has not been sent. */
  waitedMs(now: Millis): Millis {
    return this.payload === undefined ? 0 : now - this.#sentAt;
  }

  /** Stops waiting for acks, and stores hints for the replicas that have no fallback node yet. */
  convertPendingToHints(now: Millis): void {
    this.stopUsingFallbacks();
    if (this.payload === undefined) return;
    for (const write of this.#options.placement.writes) {
      if (write.state !== "waiting" || write === this.localWrite) continue;
      this.#deps.liveness.recordTimeout(write.node, now);
      this.markFailed(write);
    }
  }

  #resendToNewOwners(now: Millis, payload: WritePayload): void {
    this.#resentAt = now;
    for (const write of this.#options.placement.writes)
      if (write.state === "waiting" && this.#isForNewOwner(write)) this.#send(write, payload);
  }

  /** A joining node can seem down while it starts. Without a fallback node, the quorum needs it. */
  #keepsWaitingFor(write: ReplicaWrite): boolean {
    if (this.#areFallbacksStopped || !this.#isForNewOwner(write)) return false;
    write.isReplaced ||= this.#sendToFallback([write.node]);
    return !write.isReplaced;
  }

  #isForNewOwner(write: ReplicaWrite): boolean {
    const { ring, partition } = this.#options.placement.options;
    const isPeerReplica = write.isReplica && write !== this.localWrite;
    return isPeerReplica && !ring.localOwners(partition).includes(write.node);
  }

  #send({ node, hintFor }: ReplicaWrite, payload: WritePayload): void {
    this.#deps.effects.send(node, this.#messageFor(hintFor, payload));
  }

  #messageFor(hintFor: readonly NodeId[], { versions, round }: WritePayload): ReplicaMessage {
    const { id, key, deadlineMs } = this.#options;
    return {
      kind: "write",
      request: id,
      key,
      versions,
      round,
      hintFor,
      relay: noHints,
      repair: false,
      deadlineMs,
    };
  }

  /** Returns the owners whose writes are waiting for an ack from another node. */
  #awaitedOwners(): NodeId[] {
    const waiting = this.#options.placement.writes.filter(
      (write) => write.state === "waiting" && write !== this.localWrite,
    );
    return [...new Set(waiting.flatMap(targetsOf))];
  }

  #sendToFallback(owners: readonly NodeId[]): boolean {
    if (this.payload === undefined || this.#areFallbacksStopped) return false;
    const write = assignFallback(this.#options.placement, owners);
    if (write !== undefined) this.#send(write, this.payload);
    return write !== undefined;
  }

  /**
   * Stores local hints for `targets`. Once they are durable, the coordinator's write counts towards
   * the quorums in the bit flags `sets` (current or pending owners).
   */
  #storeHints(targets: readonly NodeId[], sets: number): void {
    if (this.payload === undefined || targets.length === 0) return;
    const { placement, key, trace } = this.#options;
    const entry = { key, versions: this.payload.versions };
    this.#pendingHintCount += 1;
    this.#deps.effects.store({ kind: "store-hints", targets, entry }, (outcome, now) => {
      this.#pendingHintCount -= 1;
      if (outcome.kind !== "failed" || outcome.applied !== "no") this.mayHaveStoredHint = true;
      if (outcome.kind === "durable") {
        for (const target of targets) this.#deps.effects.notice({ kind: "hint-kept", target });
        trace?.add(now, this.#deps.self, `stores a hint for ${targets.join(", ")}`);
        this.localWrite.ownerSets |= sets;
      } else if (outcome.kind === "failed") {
        trace?.add(now, this.#deps.self, `failed to store a hint: ${outcome.code}`);
      }
      if (sets !== 0) placement.localHintSets = 0;
      this.#options.listener.onHintOutcome(now);
    });
  }
}

function formatAcks({ acked, need }: QuorumTally): string {
  return `${acked} of ${need} acks`;
}
