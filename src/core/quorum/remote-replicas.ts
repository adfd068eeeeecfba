/**
 * Replicates a write asynchronously to other data centres. In each data centre, one owner relays
 * the write to the others (relay.ts). If two relays fail, this node stores one hint for the whole
 * data centre, addressed to the first owner there. Hinted handoff also delivers through a relay.
 */
import type { Millis, NodeId } from "../base/ids.ts";
import type { RequestDeps } from "../requests/pending-request.ts";
import type { WritePayload, WriteRequest } from "./write-replicas.ts";

/** Relay attempts per data centre before the write is stored as a hint. */
const relayAttemptsMax = 2;

export interface RemoteReplicasOptions extends WriteRequest {
  /** The key's replicas, grouped by remote data centre. */
  readonly groups: readonly (readonly NodeId[])[];
}

interface RemoteDc {
  readonly replicas: readonly NodeId[];
  /** Relay nodes tried so far. The last one is current. */
  readonly triedRelays: NodeId[];
  sentAt: Millis;
  isDone: boolean;
}

export class RemoteReplicas {
  readonly #deps: RequestDeps;
  readonly #options: RemoteReplicasOptions;
  readonly #remoteDcs: readonly RemoteDc[];
  #payload: WritePayload | undefined;

  constructor(deps: RequestDeps, options: RemoteReplicasOptions) {
    this.#deps = deps;
    this.#options = options;
    const { groups } = options;
    this.#remoteDcs = groups.map((replicas) => ({
      replicas,
      triedRelays: [],
      sentAt: 0,
      isDone: false,
    }));
  }

  send(now: Millis, written: WritePayload): void {
    this.#payload = written;
    for (const group of this.#remoteDcs) this.#tryNextRelay(now, group);
  }

  /** Records a relay node's reply. `refusal` is its error, or undefined on success. */
  acknowledge(now: Millis, from: NodeId, refusal: string | undefined): void {
    const group = this.#remoteDcs.find(({ triedRelays }) => triedRelays.includes(from));
    if (group === undefined || group.isDone) return;
    this.#options.trace?.add(now, from, refusal ?? "durable in its data centre");
    if (refusal === undefined) {
      group.isDone = true;
      this.#deps.liveness.recordReply(from, now, now - group.sentAt);
    } else if (from === group.triedRelays.at(-1)) this.#tryNextRelay(now, group);
  }

  /** Retries the write through another owner if a relay node is down or has timed out. */
  checkTimeouts(now: Millis): void {
    if (this.#payload === undefined) return;
    const { liveness, tuning } = this.#deps;
    for (const group of this.#remoteDcs) {
      const relayNode = group.triedRelays.at(-1);
      if (group.isDone || relayNode === undefined) continue;
      const isDead = !liveness.isLive(relayNode);
      if (!isDead && now - group.sentAt < tuning.relayTimeoutMs) continue;
      if (!isDead) liveness.recordTimeout(relayNode, now);
      this.#options.trace?.add(now, relayNode, isDead ? "is down" : "timed out");
      this.#tryNextRelay(now, group);
    }
  }

  convertPendingToHints(now: Millis): void {
    for (const group of this.#remoteDcs) if (!group.isDone) this.#storeHint(now, group);
  }

  hasPendingAcks(): boolean {
    return this.#payload !== undefined && this.#remoteDcs.some(({ isDone }) => !isDone);
  }

  #tryNextRelay(now: Millis, group: RemoteDc): void {
    const target =
      group.triedRelays.length < relayAttemptsMax ? this.#chooseRelay(group) : undefined;
    if (target === undefined || this.#payload === undefined) {
      this.#storeHint(now, group);
      return;
    }
    const { id, key, deadlineMs } = this.#options;
    const { versions, round } = this.#payload;
    group.triedRelays.push(target);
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
  #chooseRelay({ replicas, triedRelays }: RemoteDc): NodeId | undefined {
    const { liveness } = this.#deps;
    for (let i = 0; i < replicas.length; i++) {
      const node = replicas[(this.#options.id + i) % replicas.length];
      if (node !== undefined && !triedRelays.includes(node) && liveness.isLive(node)) return node;
    }
    return undefined;
  }

  /** Stores one hint for the remote data centre. If that fails, anti-entropy delivers the write. */
  #storeHint(now: Millis, group: RemoteDc): void {
    group.isDone = true;
    const [target] = group.replicas;
    if (this.#payload === undefined || target === undefined) return;
    const { key, trace } = this.#options;
    const { versions } = this.#payload;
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
