/**
 * Replicates one write within the local data centre: tracks acknowledgements, replaces failed
 * replicas with fallback nodes, and stores local hints as a last resort.
 */

import type { Millis, NodeId, RequestId } from "../base/ids.ts";
import type { Key } from "../base/key.ts";
import type { ReplicaMessage } from "../messages.ts";
import type { RingView } from "../ring/ring.ts";
import type { Versions } from "../versions/versions.ts";
import type { FlightParts } from "./pending-request.ts";
import {
  type Copy,
  inFuture,
  inPresent,
  type Placement,
  standIn,
  tallyOf,
  updateOwners,
} from "./placement.ts";
import { judgeJointly, type Tally, type Verdict } from "./quorum.ts";
import type { Trace } from "./trace.ts";

/** The key's versions after the local write, and the partition's tombstone GC round. */
export interface Written {
  readonly versions: Versions;
  readonly round: number;
}

const noHints: readonly NodeId[] = [];
const noTally: Tally = { need: 0, asked: 0, acked: 0, failed: 0 };

export interface CopiesOptions {
  readonly id: RequestId;
  readonly key: Key;
  readonly w: number;
  readonly deadlineMs: Millis;
  readonly placement: Placement;
  readonly trace: Trace | undefined;
  /** Called after a local hint is stored or fails, which may change the quorum status. */
  settle(now: Millis): void;
}

export class Copies {
  readonly #parts: FlightParts;
  readonly #options: CopiesOptions;
  /** The coordinator's own write. */
  readonly own: Copy;
  written: Written | undefined;
  #sentAt: Millis = 0;
  #keeping = 0;
  /** Once closed, failed writes become local hints instead of going to fallback nodes. */
  #isClosed = false;
  /** The ring that the placement's owner sets come from. */
  #ring: RingView;

  constructor(parts: FlightParts, own: Copy, options: CopiesOptions) {
    this.#parts = parts;
    this.own = own;
    this.#options = options;
    this.#ring = options.placement.surroundings.ring;
  }

  verdict(): Verdict {
    const { placement, w } = this.#options;
    const present = tallyOf(placement, inPresent, w) ?? noTally;
    return judgeJointly(present, tallyOf(placement, inFuture, w));
  }

  /** Strict writes only: after an epoch change, counts the quorum among that epoch's owners. */
  reroute(): void {
    const ring = this.#parts.ring();
    if (ring === this.#ring || this.written === undefined) return;
    this.#ring = ring;
    for (const copy of updateOwners(this.#options.placement, ring)) this.#send(copy, this.written);
  }

  /** Describes the owner set that lacks a quorum, for example "1 of 2 acks". */
  shortfall(): string {
    const { placement, w } = this.#options;
    const present = tallyOf(placement, inPresent, w) ?? noTally;
    const future = tallyOf(placement, inFuture, w);
    if (present.acked < present.need || future === undefined) return words(present);
    return `${words(future)} among the partition's pending owners`;
  }

  /** Returns the number of nodes on which the write is durable. */
  acks(): number {
    let acks = 0;
    for (const { state } of this.#options.placement.copies) if (state === "acked") acks += 1;
    return acks;
  }

  /** Sends the write to the other replicas without waiting for local durability. */
  send(now: Millis, written: Written): void {
    const { copies, kept } = this.#options.placement;
    this.written = written;
    this.#sentAt = now;
    // Share one message object between owners, so that it is encoded once.
    const plain = this.#messageFor(noHints, written);
    for (const copy of copies) {
      if (copy === this.own) continue;
      if (copy.hintFor.length === 0) this.#parts.out.send(copy.node, plain);
      else this.#send(copy, written);
    }
    if (kept.length > 0) this.#keepHints(kept, this.#options.placement.keptSets);
  }

  acknowledge(now: Millis, from: NodeId, refusal: string | undefined): void {
    const copy = this.#options.placement.copies.find(({ node }) => node === from);
    if (copy === undefined || copy.state === "acked") return;
    this.#options.trace?.add(now, from, refusal ?? "durable");
    if (refusal === undefined) copy.state = "acked";
    else this.lose(copy);
  }

  /** Replaces replicas that are down or slow. A slow replica's late ack still counts. */
  look(now: Millis, slowAfterMs: Millis): void {
    if (this.written === undefined) return;
    const { liveness } = this.#parts;
    const isSlow = now - this.#sentAt >= slowAfterMs;
    for (const copy of [...this.#options.placement.copies]) {
      if (copy.state !== "waiting" || copy === this.own) continue;
      if (!liveness.isLive(copy.node)) {
        this.#options.trace?.add(now, copy.node, "is down");
        this.lose(copy);
      } else if (isSlow && !copy.isReplaced && !this.#isClosed) {
        liveness.recordTimeout(copy.node, now);
        const targets = targetsOf(copy);
        copy.isReplaced = targets.filter((owner) => this.#stepIn(owner)).length === targets.length;
      }
    }
  }

  /** Redirects a failed write to a fallback node, or stores it as a local hint. */
  lose(copy: Copy): void {
    copy.state = "failed";
    if (copy.isReplaced) return;
    copy.isReplaced = true;
    const homeless = targetsOf(copy).filter((owner) => !this.#stepIn(owner));
    this.#keepHints(
      homeless.filter((owner) => owner !== this.#parts.self),
      0,
    );
  }

  /** Stops assigning fallback nodes. */
  close(): void {
    this.#isClosed = true;
  }

  isAwaited(): boolean {
    return this.#options.placement.copies.some(
      (copy) => copy.state === "waiting" && copy !== this.own,
    );
  }

  get isKeeping(): boolean {
    return this.#keeping > 0;
  }

  /** Returns the time since the write was sent, or 0 if it has not been sent. */
  waitedMs(now: Millis): Millis {
    return this.written === undefined ? 0 : now - this.#sentAt;
  }

  giveUp(now: Millis): void {
    this.close();
    if (this.written === undefined) return;
    for (const copy of this.#options.placement.copies) {
      if (copy.state !== "waiting" || copy === this.own) continue;
      this.#parts.liveness.recordTimeout(copy.node, now);
      this.lose(copy);
    }
  }

  #send({ node, hintFor }: Copy, written: Written): void {
    this.#parts.out.send(node, this.#messageFor(hintFor, written));
  }

  #messageFor(hintFor: readonly NodeId[], { versions, round }: Written): ReplicaMessage {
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

  #stepIn(owner: NodeId): boolean {
    if (this.written === undefined || this.#isClosed) return false;
    const copy = standIn(this.#options.placement, owner);
    if (copy !== undefined) this.#send(copy, this.written);
    return copy !== undefined;
  }

  /** The local write counts in the owner sets `sets` once these hints are durable. */
  #keepHints(targets: readonly NodeId[], sets: number): void {
    if (this.written === undefined || targets.length === 0) return;
    const { placement, key, trace } = this.#options;
    const entry = { key, versions: this.written.versions };
    this.#keeping += 1;
    this.#parts.out.store({ kind: "keep-hints", targets, entry }, (outcome, now) => {
      this.#keeping -= 1;
      if (outcome.kind === "durable") {
        for (const target of targets) this.#parts.out.notice({ kind: "hint-kept", target });
        trace?.add(now, this.#parts.self, `stores a hint for ${targets.join(", ")}`);
        this.own.sets |= sets;
      } else if (outcome.kind === "failed") {
        trace?.add(now, this.#parts.self, `failed to store a hint: ${outcome.code}`);
      }
      if (sets !== 0) placement.keptSets = 0;
      this.#options.settle(now);
    });
  }
}

/** The owners that a write covers: its node, if that is an owner, and its hint targets. */
function targetsOf({ node, isHolder, hintFor }: Copy): NodeId[] {
  return isHolder ? [node, ...hintFor] : [...hintFor];
}

function words({ acked, need }: Tally): string {
  return `${acked} of ${need} acks`;
}
