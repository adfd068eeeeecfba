/**
 * Membership faults: joins, leaves, disk losses, removals, weight changes and aborts. They are
 * attempted whether or not the voters can reach each other.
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
      { name: "join", everyMs: 4_000, strike: (world, random) => this.#join(world, random) },
      { name: "leave", everyMs: 6_000, strike: (world, random) => this.#leave(world, random) },
      { name: "lose", everyMs: 6_000, strike: (world, random) => this.#destroyNode(world, random) },
      { name: "remove", everyMs: 10_000, strike: (world, random) => this.#remove(world, random) },
      {
        name: "weight",
        everyMs: 8_000,
        strike: (world, random) => this.#changeWeight(world, random),
      },
      { name: "abort", everyMs: 15_000, strike: (world, random) => this.#abort(world, random) },
    ];
  }

  async #join(world: SimCluster, random: Random): Promise<string> {
    const via = pickNode(world.serving, random);
    const neighbour = pickNode(membersOf(world), random);
    const { pendingJoin } = this.#operator;
    if (pendingJoin !== undefined) return this.#operator.join(world, pendingJoin, via);
    if (membersOf(world).length >= membersMax || neighbour === undefined) return "";
    const dc = world.ring.members.find(({ id }) => id === neighbour)?.dc ?? "dc1";
    return this.#operator.join(world, this.#operator.newLocation(dc), via);
  }

  async #leave(world: SimCluster, random: Random): Promise<string> {
    const [node, via] = [pickNode(membersOf(world), random), pickNode(world.serving, random)];
    if (membersOf(world).length <= membersMin || node === undefined) return "";
    if (!this.#operator.atlas.mayLeave) return "";
    return this.#operator.command(world, via, "leave", { node });
  }

  /** Removes a member that lost its disk and has not been replaced. */
  async #remove(world: SimCluster, random: Random): Promise<string> {
    const gone = membersOf(world).filter((id) => !world.ids.includes(id));
    const [node, via] = [pickNode(gone, random), pickNode(world.serving, random)];
    if (node === undefined || membersOf(world).length <= membersMin) return "";
    return this.#operator.command(world, via, "remove", { node });
  }

  async #changeWeight(world: SimCluster, random: Random): Promise<string> {
    const [node, via] = [pickNode(membersOf(world), random), pickNode(world.serving, random)];
    return this.#operator.command(world, via, "weight", { node, weight: 1 + random.below(3) });
  }

  async #abort(world: SimCluster, random: Random): Promise<string> {
    return this.#operator.command(world, pickNode(world.serving, random), "abort", {});
  }

  #destroyNode(world: SimCluster, random: Random): Promise<string> | string {
    const node = pickNode(world.serving, random);
    const { atlas } = this.#operator;
    if (node === undefined || !atlas.mayDestroy(world, node)) return "";
    atlas.recordLoss();
    this.#operator.replace(world, node);
    return `node ${node} is lost with its disk`;
  }
}

function membersOf(world: SimCluster): readonly NodeId[] {
  return world.ring.members.filter(({ state }) => state === "member").map(({ id }) => id);
}
