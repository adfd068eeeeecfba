/**
 * Replicates a write asynchronously to other data centres. One owner in each relays it (relay.ts).
 * If that owner fails, another is tried. After that, this node stores one hint for the whole data
 * centre, addressed to its first owner; hinted handoff delivers it through a relay too.
 */
import type { Millis, NodeId } from "../base/ids.ts";
import type { RequestDeps } from "./pending-request.ts";
import type { WritePayload, WriteRequest } from "./write-replicas.ts";

/** Relay attempts per data centre before the write is stored as a hint. */
const attemptsMax = 2;

export interface RemoteReplicasOptions extends WriteRequest {
  /** The key's replicas, grouped by remote data centre. */
  readonly groups: readonly (readonly NodeId[])[];
}

interface RemoteDc {
  readonly replicas: readonly NodeId[];
  /** Relay nodes tried so far. The last one is current. */
  readonly tried: NodeId[];
  sentAt: Millis;
  isDone: boolean;
}

export class RemoteReplicas {
  readonly #deps: RequestDeps;
  readonly #options: RemoteReplicasOptions;
  readonly #groups: readonly RemoteDc[];
  #written: WritePayload | undefined;

  constructor(deps: RequestDeps, options: RemoteReplicasOptions) {
    this.#deps = deps;
    this.#options = options;
    const { groups } = options;
    this.#groups = groups.map((replicas) => ({ replicas, tried: [], sentAt: 0, isDone: false }));
  }

  send(now: Millis, written: WritePayload): void {
    this.#written = written;
    for (const group of this.#groups) this.#tryNextRelay(now, group);
  }

  acknowledge(now: Millis, from: NodeId, refusal: string | undefined): void {
    const group = this.#groups.find(({ tried }) => tried.includes(from));
    if (group === undefined || group.isDone) return;
    this.#options.trace?.add(now, from, refusal ?? "durable in its data centre");
    if (refusal === undefined) {
      group.isDone = true;
      this.#deps.liveness.recordReply(from, now, now - group.sentAt);
    } else if (from === group.tried.at(-1)) this.#tryNextRelay(now, group);
  }

  /** Replaces relay nodes that are down or have timed out. */
  checkTimeouts(now: Millis): void {
    if (this.#written === undefined) return;
    const { liveness, tuning } = this.#deps;
    for (const group of this.#groups) {
      const relayNode = group.tried.at(-1);
      if (group.isDone || relayNode === undefined) continue;
      const isDead = !liveness.isLive(relayNode);
      if (!isDead && now - group.sentAt < tuning.relayTimeoutMs) continue;
      if (!isDead) liveness.recordTimeout(relayNode, now);
      this.#options.trace?.add(now, relayNode, isDead ? "is down" : "timed out");
      this.#tryNextRelay(now, group);
    }
  }

  convertPendingToHints(now: Millis): void {
    for (const group of this.#groups) if (!group.isDone) this.#storeHint(now, group);
  }

  hasPendingAcks(): boolean {
    return this.#written !== undefined && this.#groups.some(({ isDone }) => !isDone);
  }

  #tryNextRelay(now: Millis, group: RemoteDc): void {
    const target = group.tried.length < attemptsMax ? this.#chooseRelay(group) : undefined;
    if (target === undefined || this.#written === undefined) {
      this.#storeHint(now, group);
      return;
    }
    const { id, key, deadlineMs } = this.#options;
    const { versions, round } = this.#written;
    group.tried.push(target);
    group.sentAt = now;
    this.#deps.effects.send(target, {
      kind: "write",
      request: id,
      key,
      versions,
      round,
      hintFor: [],
      repair: false,
      relay: group.replicas.filter((node) => node !== target),
      deadlineMs,
    });
  }

  /** Picks a live, untried owner as the relay. Rotates by request ID to spread the traffic. */
  #chooseRelay({ replicas, tried }: RemoteDc): NodeId | undefined {
    const { liveness } = this.#deps;
    for (let i = 0; i < replicas.length; i++) {
      const node = replicas[(this.#options.id + i) % replicas.length];
      if (node !== undefined && !tried.includes(node) && liveness.isLive(node)) return node;
    }
    return undefined;
  }

  /** Stores one hint for the remote data centre. If that fails, anti-entropy delivers the write. */
  #storeHint(now: Millis, group: RemoteDc): void {
    group.isDone = true;
    const [target] = group.replicas;
    if (this.#written === undefined || target === undefined) return;
    const { key, trace } = this.#options;
    const { versions } = this.#written;
    const { effects, self } = this.#deps;
    trace?.add(now, self, `stores a hint for the data centre of ${target}`);
    effects.store(
      { kind: "store-hints", targets: [target], entry: { key, versions } },
      ({ kind }) => {
        if (kind === "durable") effects.notice({ kind: "hint-kept", target });
      },
    );
  }
}
