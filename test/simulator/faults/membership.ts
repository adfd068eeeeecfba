/**
 * Membership faults: a node joins, leaves, loses its disk, is removed or changes weight, or a ring
 * change is aborted. The simulator attempts these changes even when the cluster has no Paxos
 * quorum.
 */
import type { NodeId } from "../../../src/core/base/ids.ts";
import type { Random } from "../../../src/core/base/random.ts";
import type { SimCluster } from "../cluster.ts";
import type { Operator } from "../operator.ts";
import { pickNode, type SimFaultKind } from "./schedule.ts";

const membersMax = 8;
const membersMin = 4;

export class MembershipFaults {
  readonly #operator: Operator;

  constructor(operator: Operator) {
    this.#operator = operator;
  }

  get kinds(): readonly SimFaultKind[] {
    return [
      { name: "join", everyMs: 4_000, inject: (cluster, random) => this.#join(cluster, random) },
      { name: "leave", everyMs: 6_000, inject: (cluster, random) => this.#leave(cluster, random) },
      {
        name: "lose",
        everyMs: 6_000,
        inject: (cluster, random) => this.#destroyNode(cluster, random),
      },
      {
        name: "remove",
        everyMs: 10_000,
        inject: (cluster, random) => this.#remove(cluster, random),
      },
      {
        name: "weight",
        everyMs: 8_000,
        inject: (cluster, random) => this.#changeWeight(cluster, random),
      },
      { name: "abort", everyMs: 15_000, inject: (cluster, random) => this.#abort(cluster, random) },
    ];
  }

  async #join(cluster: SimCluster, random: Random): Promise<string> {
    const via = pickNode(cluster.serving, random);
    const neighbour = pickNode(membersOf(cluster), random);
    const { pendingJoin } = this.#operator;
    if (pendingJoin !== undefined) return this.#operator.join(cluster, pendingJoin, via);
    if (membersOf(cluster).length >= membersMax || neighbour === undefined) return "";
    const dc = cluster.ring.members.find(({ id }) => id === neighbour)?.dc ?? "dc1";
    return this.#operator.join(cluster, this.#operator.newLocation(dc), via);
  }

  async #leave(cluster: SimCluster, random: Random): Promise<string> {
    const [node, via] = [pickNode(membersOf(cluster), random), pickNode(cluster.serving, random)];
    if (membersOf(cluster).length <= membersMin || node === undefined) return "";
    if (!this.#operator.lossBudget.mayLeave) return "";
    return this.#operator.command(cluster, via, "leave", { node });
  }

  /** Removes a member that lost its disk and has not been replaced. */
  async #remove(cluster: SimCluster, random: Random): Promise<string> {
    const gone = membersOf(cluster).filter((id) => !cluster.ids.includes(id));
    const [node, via] = [pickNode(gone, random), pickNode(cluster.serving, random)];
    if (node === undefined || membersOf(cluster).length <= membersMin) return "";
    return this.#operator.command(cluster, via, "remove", { node });
  }

  async #changeWeight(cluster: SimCluster, random: Random): Promise<string> {
    const [node, via] = [pickNode(membersOf(cluster), random), pickNode(cluster.serving, random)];
    return this.#operator.command(cluster, via, "weight", { node, weight: 1 + random.below(3) });
  }

  async #abort(cluster: SimCluster, random: Random): Promise<string> {
    return this.#operator.command(cluster, pickNode(cluster.serving, random), "abort", {});
  }

  #destroyNode(cluster: SimCluster, random: Random): Promise<string> | string {
    const node = pickNode(cluster.serving, random);
    const { lossBudget } = this.#operator;
    if (node === undefined || !lossBudget.mayDestroy(cluster, node)) return "";
    lossBudget.recordLoss();
    this.#operator.replace(cluster, node);
    return `node ${node} is lost with its disk`;
  }
}

function membersOf(cluster: SimCluster): readonly NodeId[] {
  return cluster.ring.members.filter(({ state }) => state === "member").map(({ id }) => id);
}
