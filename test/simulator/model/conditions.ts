/**
 * Records when each condition held, such as a stopped node or a move. Most guarantees depend on
 * such conditions, so the model asks what held during a call.
 */
import type { NodeId } from "../../../src/core/base/ids.ts";
import type { RingState } from "../../../src/core/ring/ring-state.ts";
import type { SimCluster } from "../cluster.ts";
import type { Exemptions } from "./exemptions.ts";

export type Condition =
  /** A network or disk fault, under which any call may fail. */
  | "disturbed"
  | "down"
  | "paused"
  /** The network delays what clients send to the node. */
  | "delayed"
  /** The node's disk is below its reserve. */
  | "full"
  /** The node takes no client requests, for whatever reason. */
  | "unavailable"
  /** Some key's owners, or pending owners, lack a majority in some data centre. */
  | "no-majority"
  | "moving"
  | "rebuilding"
  /** The node rebuilds its replicas only because it skipped several epochs. */
  | "skipped-epochs"
  | "several-dcs"
  | "wrong-clock";

export interface Span {
  readonly condition: Condition;
  /** 0 for a condition of the whole cluster. */
  readonly node: NodeId;
  readonly from: number;
  /** Infinity while the condition holds. */
  to: number;
}

/** The conditions that injected faults cause, other than a wrong clock. */
export const faultConditions: readonly Condition[] = [
  "disturbed",
  "down",
  "paused",
  "delayed",
  "full",
];
/** After a fault begins or ends, the nodes and clients have this long to notice. */
export const settleMs = 2_000;
/** `kvctl status --wait` returns once a restarted node has caught up, which takes at most this long. */
export const catchUpMs = 4_000;
const sampleMs = 50;

export class Conditions {
  /** The largest error of any node's or client's clock so far. */
  clockErrorMs = 0;
  /** Whether a network or disk fault may be active. */
  isDisturbed = false;
  /** Nodes that an operator is restarting one at a time. That is not a fault. */
  readonly restarting = new Set<NodeId>();
  readonly #cluster: SimCluster;
  readonly #isDelayed: (node: NodeId) => boolean;
  readonly #spans: Span[] = [];
  readonly #open = new Map<string, Span>();
  #sampledAt: number;
  #isStopped = false;

  constructor(cluster: SimCluster, isDelayed: (node: NodeId) => boolean) {
    this.#cluster = cluster;
    this.#isDelayed = isDelayed;
    this.#sampledAt = cluster.timeline.now;
  }

  get exemptions(): Exemptions {
    return this.#cluster.exemptions;
  }

  start(): void {
    if (this.#isStopped) return;
    this.sample();
    this.#cluster.timeline.afterSync(sampleMs, () => this.start());
  }

  stop(): void {
    this.#isStopped = true;
  }

  /** Records a condition that was too short to be sampled. */
  add(condition: Condition, from: number): void {
    this.#spans.push({ condition, node: 0, from, to: this.#cluster.timeline.now });
  }

  /** Returns the spans of `conditions` that overlap the interval. */
  during(conditions: readonly Condition[], from: number, to: number): Span[] {
    return this.#spans.filter(
      (span) => span.from <= to && span.to >= from && conditions.includes(span.condition),
    );
  }

  held(condition: Condition, from: number, to: number): boolean {
    return this.during([condition], from, to).length > 0;
  }

  /** Whether no fault, other than a wrong clock, affected the interval. */
  isHealthy(from: number, to: number): boolean {
    return this.during(faultConditions, from - settleMs, to).length === 0;
  }

  sample(): void {
    const { now } = this.#cluster.timeline;
    const current = new Set<string>();
    this.#observe((condition, node = 0) => {
      const name = `${condition} ${node}`;
      current.add(name);
      if (this.#open.has(name)) return;
      const span = { condition, node, from: this.#sampledAt, to: Number.POSITIVE_INFINITY };
      this.#spans.push(span);
      this.#open.set(name, span);
    });
    for (const [name, span] of this.#open) {
      if (current.has(name)) continue;
      span.to = now;
      this.#open.delete(name);
    }
    this.#sampledAt = now;
  }

  #observe(report: (condition: Condition, node?: NodeId) => void): void {
    const cluster = this.#cluster;
    const ring = cluster.newestRing;
    const failed = new Set<NodeId>();
    const dcs = new Set<string>();
    const errorsMs = [Date.now() - Math.floor(cluster.timeline.now)];
    for (const { id, state, dc } of ring.members) {
      const host = cluster.hostOf(id);
      if (state !== "member" || this.restarting.has(id)) report("unavailable", id);
      // Clients may use a node that has left until it stops.
      if (state === "left" && host?.backlog !== undefined) report("paused", id);
      if (state === "left") continue;
      dcs.add(dc);
      const conditions = {
        down: host?.incarnation === undefined && !this.restarting.has(id),
        paused: host?.backlog !== undefined,
        delayed: this.#isDelayed(id),
        full: host?.diskState.isBelowReserve === true,
        rebuilding: cluster.monitor.rebuildingAt(id).length > 0,
        "skipped-epochs": cluster.monitor.rebuildsAfterSkippedEpochs(id),
      };
      for (const [name, holds] of Object.entries(conditions))
        if (holds) report(name as Condition, id);
      if (conditions.down || conditions.paused || conditions.delayed) report("unavailable", id);
      if (conditions.down || conditions.paused || this.restarting.has(id)) failed.add(id);
      if (host !== undefined) errorsMs.push(host.clock.wall() - cluster.timeline.now);
    }
    const errorMs = Math.max(...errorsMs.map(Math.abs));
    this.clockErrorMs = Math.max(this.clockErrorMs, errorMs);
    if (errorMs > 0) report("wrong-clock");
    if (this.isDisturbed) report("disturbed");
    if (dcs.size > 1) report("several-dcs");
    if (ring.moves.length > 0 || !cluster.haveNewestRing) report("moving");
    if (failed.size > 0 && !hasQuorums(ring, failed)) report("no-majority");
  }
}

/**
 * Whether the owners and the pending owners of every partition can meet the default quorum in each
 * data centre. That is a majority of n, or all of them if they are fewer.
 */
export function hasQuorums(ring: RingState, failed: ReadonlySet<NodeId>): boolean {
  const dcOf = new Map(ring.members.map(({ id, dc }) => [id, dc]));
  const hasQuorum = (owners: readonly NodeId[]): boolean =>
    owners.filter((id) => !failed.has(id)).length >= Math.min(owners.length, (ring.n >> 1) + 1);
  return [...ring.owners, ...ring.moves.map(({ to }) => to)].every((row) =>
    row.every((one) => hasQuorum(row.filter((id) => dcOf.get(id) === dcOf.get(one)))),
  );
}
