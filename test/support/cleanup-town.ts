/**
 * Connects the nodes of the tombstone GC model, each running a real `TombstoneGc`. Simulates
 * anti-entropy, hinted handoff and a network that drops, duplicates and reorders messages.
 */

import type { NodeId } from "../../src/core/base/ids.ts";
import type { Random } from "../../src/core/base/random.ts";
import type { GcMessage } from "../../src/core/messages.ts";
import type { Ring } from "../../src/core/ring/ring.ts";
import { type GcTuning, gcDefaults, TombstoneGc } from "../../src/core/tombstone-gc/collector.ts";
import type { Versions } from "../../src/core/versions/versions.ts";
import type { Operation } from "./cleanup-history.ts";
import { type Hint, ModelNode, type NodeWays } from "./cleanup-node.ts";
import { stubContext } from "./node-context.ts";

export const keys = ["x", "y"] as const;

export interface WriteParcel {
  readonly kind: "write";
  readonly to: NodeId;
  readonly key: string;
  readonly versions: Versions;
  readonly round: number;
  readonly operation: Operation | undefined;
}

type Parcel =
  | WriteParcel
  | {
      readonly kind: "cleanup";
      readonly from: NodeId;
      readonly to: NodeId;
      readonly message: GcMessage;
    };

export interface TownParts {
  readonly random: Random;
  ways(): NodeWays;
  ringOf(id: NodeId): Ring;
  isApart(from: NodeId, to: NodeId): boolean;
  acknowledge(operation: Operation, from: NodeId): void;
}

const tuning: GcTuning = {
  ...gcDefaults,
  intervalMs: 30,
  retryMs: 20,
  surveyMs: 10,
  restMs: 0,
  looseAgainMs: 30,
  looseMsMax: 900,
  answerMs: 900,
  compareMsMax: 1_000,
  skewMs: 20,
};

export class CleanupTown {
  readonly #parts: TownParts;
  readonly nodes = new Map<NodeId, ModelNode>();
  readonly machines = new Map<NodeId, TombstoneGc>();
  /** Rebuilding owners, each with the peers it has already synced from. */
  readonly filling = new Map<NodeId, Set<NodeId>>();
  /** Former owners that have handed over their data. */
  readonly given = new Set<NodeId>();
  now = 1_000;
  rounds = 0;
  #net: Parcel[] = [];
  /** Duplicates of writes, held back for a long time. */
  readonly #late: Parcel[] = [];
  /** Queued store callbacks and anti-entropy steps. */
  #pending: (() => void)[] = [];

  constructor(parts: TownParts) {
    this.#parts = parts;
  }

  found(id: NodeId): void {
    this.nodes.set(id, new ModelNode(id, this.#parts.ways()));
    this.boot(id);
  }

  boot(id: NodeId): void {
    const node = this.node(id);
    const { life } = node;
    const isAlive = (): boolean => this.nodes.get(id) === node && node.life === life;
    const { random, ringOf } = this.#parts;
    const nothing = (): void => {};
    const isLive = (other: NodeId): boolean => this.reaches(id, other);
    const machine = new TombstoneGc({
      ...stubContext(),
      self: id,
      random,
      tuning,
      ring: () => ringOf(id),
      liveness: {
        isLive,
        latencyMs: () => 1,
        recordSlowRequest: () => false,
        recordReply: nothing,
        recordTimeout: nothing,
      },
      replicaState: {
        of: () => (this.filling.has(id) ? "rebuilding" : "current"),
        markLost: () => void this.filling.set(id, new Set()),
      },
      formerOwnerCleanup: { isHandedOver: () => this.given.has(id) },
      exchanges: {
        exchangeNow: (done) =>
          this.#exchange(id, (counts) => {
            if (isAlive()) done(counts);
          }),
      },
      out: {
        send: (to, message) =>
          this.#net.push({ kind: "cleanup", from: id, to, message: message as GcMessage }),
        notice: ({ kind }) => {
          this.rounds += Number(kind === "cleaned");
        },
        store: (work, then) => {
          const isHolder = this.given.has(id) || ringOf(id).replicas(0).includes(id);
          const outcome = node.run(work, isHolder);
          this.#pending.push(() => {
            if (isAlive()) then(outcome, this.now);
          });
        },
      },
    });
    this.machines.set(id, machine);
  }

  forget(id: NodeId): void {
    this.nodes.delete(id);
    this.machines.delete(id);
  }

  node(id: NodeId): ModelNode {
    const node = this.nodes.get(id);
    if (node === undefined) throw new Error(`unknown node ${id}`);
    return node;
  }

  isUp(id: NodeId): boolean {
    return this.nodes.get(id)?.isUp === true;
  }

  reaches(from: NodeId, to: NodeId): boolean {
    return this.isUp(from) && this.isUp(to) && !this.#parts.isApart(from, to);
  }

  send(parcel: WriteParcel, when: "soon" | "late"): void {
    (when === "soon" ? this.#net : this.#late).push(parcel);
  }

  tickAll(): void {
    for (const [id, machine] of this.machines) if (this.isUp(id)) machine.tick(this.now);
  }

  /** Delivers a random message, and sometimes leaves a duplicate in the queue. */
  deliver(): void {
    const at = this.#parts.random.below(Math.max(1, this.#net.length));
    const parcel = this.#net[at];
    if (parcel === undefined) return;
    if (!this.#chance(parcel.kind === "write" ? 15 : 3)) this.#net.splice(at, 1);
    this.#hand(parcel);
  }

  surprise(): void {
    const at = this.#parts.random.below(Math.max(1, this.#late.length));
    const parcel = this.#late.splice(at, 1)[0];
    if (parcel !== undefined) this.#hand(parcel);
  }

  /** Runs up to three random queued callbacks. */
  proceed(): void {
    for (let i = 0; i < 3; i++) {
      const at = this.#parts.random.below(Math.max(1, this.#pending.length));
      this.#pending.splice(at, 1)[0]?.();
    }
  }

  deliverAll(): void {
    for (const next of this.#pending.splice(0)) next();
    for (const parcel of this.#net.splice(0)) this.#hand(parcel);
    for (const node of this.nodes.values()) this.handOver(node);
  }

  deliverLate(): void {
    for (const parcel of this.#late.splice(0)) this.#hand(parcel);
  }

  /** Delivers hints to their target, or to all replicas if the target is no longer a replica. */
  handOver(node: ModelNode, percent = 100): void {
    const { ringOf } = this.#parts;
    const holders = ringOf(node.id).replicas(0);
    for (const hint of [...node.hints]) {
      if (!this.#chance(percent)) continue;
      const targets = holders.includes(hint.target) ? [hint.target] : holders;
      const isTaken = targets.every(
        (id) => this.reaches(node.id, id) && ringOf(id).replicas(0).includes(id),
      );
      if (isTaken) this.#handHint(node, hint, targets);
    }
  }

  #handHint(node: ModelNode, hint: Hint, targets: readonly NodeId[]): void {
    for (const id of targets) {
      this.node(id).join(hint.key, hint.versions, 0);
      this.node(id).syncKey(hint.key);
    }
    if (!this.#chance(15)) node.drop(hint);
  }

  /**
   * Returns true if the nodes are connected and in the same GC round. Reports a round mismatch to
   * `other`.
   */
  meet(one: NodeId, other: NodeId): boolean {
    if (!this.reaches(one, other)) return false;
    const { round } = this.node(one).floor;
    if (round === this.node(other).floor.round) return true;
    this.machines.get(other)?.onRoundMismatch(this.now, one, { partition: 0, round });
    return false;
  }

  trade(one: NodeId, other: NodeId, key: string): void {
    const [a, b] = [this.node(one), this.node(other)];
    a.join(key, b.get(key), b.floor.round);
    a.syncKey(key);
    b.join(key, a.get(key), a.floor.round);
    b.syncKey(key);
  }

  compare(one: NodeId, other: NodeId): boolean {
    if (!this.meet(one, other)) return false;
    for (const key of keys) this.trade(one, other, key);
    return true;
  }

  /** Runs anti-entropy for GC one key at a time, so that other events can interleave. */
  #exchange(self: NodeId, done: (counts: { readonly partitions: number }) => void): void {
    const holders = this.#parts.ringOf(self).replicas(0);
    const peers = holders.filter((id) => id !== self);
    let left = peers.length;
    let partitions = 0;
    for (const peer of peers) {
      const queue: string[] = [...keys];
      const next = (): void => {
        const key = queue.shift();
        if (key !== undefined && this.meet(self, peer)) {
          this.trade(self, peer, key);
          this.#pending.push(next);
          return;
        }
        partitions += Number(key === undefined);
        left -= 1;
        if (left === 0) done({ partitions });
      };
      this.#pending.push(next);
    }
  }

  #hand(parcel: Parcel): void {
    const node = this.nodes.get(parcel.to);
    if (node === undefined || !node.isUp) return;
    if (parcel.kind === "cleanup") {
      if (!this.reaches(parcel.from, parcel.to) || this.#chance(2)) return;
      this.machines.get(parcel.to)?.receive(this.now, parcel.from, parcel.message);
      return;
    }
    if (!this.#parts.ringOf(parcel.to).replicas(0).includes(parcel.to)) return;
    const isTaken = node.join(parcel.key, parcel.versions, parcel.round);
    const { operation } = parcel;
    if (isTaken && operation !== undefined) this.#parts.acknowledge(operation, parcel.to);
    // An unacknowledged write may stay unsynced and be lost on power failure.
    if (isTaken || this.#chance(50)) node.syncKey(parcel.key);
  }

  #chance(percent: number): boolean {
    return this.#parts.random.below(100) < percent;
  }
}
