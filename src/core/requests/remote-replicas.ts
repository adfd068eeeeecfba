/**
 * Replicates a write asynchronously to other data centres. One owner in each relays it (relay.ts).
 * If that owner fails, another is tried. After that, this node stores one hint for the whole data
 * centre, addressed to its first owner; hinted handoff delivers it through a relay too.
 */
import type { Millis, NodeId, RequestId } from "../base/ids.ts";
import type { Key } from "../base/key.ts";
import type { FlightParts } from "./pending-request.ts";
import type { Trace } from "./trace.ts";
import type { Written } from "./write-replicas.ts";

/** Relay attempts per data centre before the write is stored as a hint. */
const triesMax = 2;

export interface FarOptions {
  readonly id: RequestId;
  readonly key: Key;
  readonly deadlineMs: Millis;
  /** The key's replicas, grouped by remote data centre. */
  readonly groups: readonly (readonly NodeId[])[];
  readonly trace: Trace | undefined;
}

interface Group {
  readonly holders: readonly NodeId[];
  /** Relay nodes tried so far. The last one is current. */
  readonly tried: NodeId[];
  sentAt: Millis;
  isSettled: boolean;
}

export class FarCopies {
  readonly #parts: FlightParts;
  readonly #options: FarOptions;
  readonly #groups: readonly Group[];
  #written: Written | undefined;

  constructor(parts: FlightParts, options: FarOptions) {
    this.#parts = parts;
    this.#options = options;
    this.#groups = options.groups.map((holders) => ({
      holders,
      tried: [],
      sentAt: 0,
      isSettled: false,
    }));
  }

  send(now: Millis, written: Written): void {
    this.#written = written;
    for (const group of this.#groups) this.#next(now, group);
  }

  acknowledge(now: Millis, from: NodeId, refusal: string | undefined): void {
    const group = this.#groups.find(({ tried }) => tried.includes(from));
    if (group === undefined || group.isSettled) return;
    this.#options.trace?.add(now, from, refusal ?? "durable in its data centre");
    if (refusal === undefined) {
      group.isSettled = true;
      this.#parts.liveness.recordReply(from, now, now - group.sentAt);
    } else if (from === group.tried.at(-1)) this.#next(now, group);
  }

  /** Replaces relay nodes that are down or have timed out. */
  look(now: Millis): void {
    if (this.#written === undefined) return;
    const { liveness, tuning } = this.#parts;
    for (const group of this.#groups) {
      const asked = group.tried.at(-1);
      if (group.isSettled || asked === undefined) continue;
      const isDead = !liveness.isLive(asked);
      if (!isDead && now - group.sentAt < tuning.relayAfterMs) continue;
      if (!isDead) liveness.recordTimeout(asked, now);
      this.#options.trace?.add(now, asked, isDead ? "is down" : "timed out");
      this.#next(now, group);
    }
  }

  giveUp(now: Millis): void {
    for (const group of this.#groups) if (!group.isSettled) this.#keepHint(now, group);
  }

  isAwaited(): boolean {
    return this.#written !== undefined && this.#groups.some(({ isSettled }) => !isSettled);
  }

  #next(now: Millis, group: Group): void {
    const target = group.tried.length < triesMax ? this.#choose(group) : undefined;
    if (target === undefined || this.#written === undefined) {
      this.#keepHint(now, group);
      return;
    }
    const { id, key, deadlineMs } = this.#options;
    const { versions, round } = this.#written;
    group.tried.push(target);
    group.sentAt = now;
    this.#parts.out.send(target, {
      kind: "write",
      request: id,
      key,
      versions,
      round,
      hintFor: [],
      repair: false,
      relay: group.holders.filter((node) => node !== target),
      deadlineMs,
    });
  }

  /** Rotates by request ID to spread relay traffic over the owners. */
  #choose({ holders, tried }: Group): NodeId | undefined {
    const { liveness } = this.#parts;
    for (let i = 0; i < holders.length; i++) {
      const node = holders[(this.#options.id + i) % holders.length];
      if (node !== undefined && !tried.includes(node) && liveness.isLive(node)) return node;
    }
    return undefined;
  }

  /** If the hint cannot be stored, anti-entropy delivers the write later. */
  #keepHint(now: Millis, group: Group): void {
    group.isSettled = true;
    const [target] = group.holders;
    if (this.#written === undefined || target === undefined) return;
    const { key, trace } = this.#options;
    const { versions } = this.#written;
    const { out, self } = this.#parts;
    trace?.add(now, self, `stores a hint for the data centre of ${target}`);
    out.store({ kind: "keep-hints", targets: [target], entry: { key, versions } }, ({ kind }) => {
      if (kind === "durable") out.notice({ kind: "hint-kept", target });
    });
  }
}
