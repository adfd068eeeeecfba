/** A simulated operator: restarts crashed nodes, replaces lost ones and retries failed joins. */
import type { NodeId } from "../../src/core/base/ids.ts";
import { votersOf } from "../../src/core/consensus/proposer.ts";
import type { Member } from "../../src/core/ring/ring-state.ts";
import type { SimCluster } from "./cluster.ts";
import { DiskLossBudget } from "./disk-loss-budget.ts";

type NodeLocation = Pick<Member, "address" | "dc">;

const commandTimeoutMs = 2_000;
const stabilizeTimeoutMs = 600_000;

export class Operator {
  readonly atlas: DiskLossBudget;
  /** Maps the address of each unfinished join to its data centre. */
  readonly #pendingJoins = new Map<string, string>();
  #joined = 0;

  constructor(atlas = new DiskLossBudget({ isBeyond: false })) {
    this.atlas = atlas;
  }

  /** An unfinished join, to be retried before any new one. */
  get pendingJoin(): NodeLocation | undefined {
    for (const [address, dc] of this.#pendingJoins) return { address, dc };
    return undefined;
  }

  newLocation(dc: string): NodeLocation {
    this.#joined += 1;
    return { address: `late-${this.#joined}:7400`, dc };
  }

  async join(
    world: SimCluster,
    { address, dc }: NodeLocation,
    via: NodeId | undefined,
  ): Promise<string> {
    if (via === undefined) return "";
    this.#pendingJoins.set(address, dc);
    try {
      const id = await world.join(via, { address, dc }, commandTimeoutMs);
      this.#pendingJoins.delete(address);
      return `node ${id} joins at ${address} through ${via}`;
    } catch (error) {
      return `${address} fails to join through ${via}: ${reasonOf(error)}`;
    }
  }

  /** Destroys the node and its disk, and queues a join at the same address. */
  replace(world: SimCluster, node: NodeId): void {
    const member = world.ring.members.find(({ id }) => id === node);
    world.destroy(node);
    this.atlas.damaged.delete(node);
    if (member !== undefined && member.state !== "left") {
      this.#pendingJoins.set(member.address, member.dc);
    }
  }

  /** A node with a damaged disk may refuse to start; then it is replaced. */
  async start(world: SimCluster, node: NodeId): Promise<string> {
    try {
      await world.restart(node);
      return `node ${node} starts`;
    } catch (error) {
      if (!this.atlas.damaged.has(node)) throw error;
      this.replace(world, node);
      return `node ${node} does not start: ${reasonOf(error)}`;
    }
  }

  async command(
    world: SimCluster,
    via: NodeId | undefined,
    name: string,
    given: object,
  ): Promise<string> {
    if (via === undefined) return "";
    const what = `${name} ${JSON.stringify(given)} at node ${via}`;
    try {
      await world.admin(via, name, given, commandTimeoutMs);
      return what;
    } catch (error) {
      return `${what}: ${reasonOf(error)}`;
    }
  }

  /** Completes all membership changes after faults are healed. Returns false on timeout. */
  async finish(world: SimCluster): Promise<boolean> {
    for (const node of this.atlas.damaged) this.replace(world, node);
    await this.#forceIfNoMajority(world);
    await this.#retryPendingJoins(world);
    for (const { id, state } of world.ring.members) {
      if (state === "left" || world.ids.includes(id)) continue;
      try {
        // Use a voter, because a leaving node may be removed before it can propose.
        const proposers = votersOf(world.ring).filter((voter) => world.serving.includes(voter));
        await world.admin(proposers[0] ?? 1, "remove", { node: id });
      } catch (error) {
        // Vote recovery needs replies from all other voters, so a lost voter blocks it.
        if (!this.atlas.isBeyond || !reasonOf(error).includes("QUORUM_UNAVAILABLE")) throw error;
        await this.#forceRing(world);
        break;
      }
    }
    await this.#retryPendingJoins(world);
    return world.pollUntil(
      () => world.isAtRest && this.#pendingJoins.size === 0,
      stabilizeTimeoutMs,
    );
  }

  async #retryPendingJoins(world: SimCluster): Promise<void> {
    for (let i = 0; i < 40 && this.#pendingJoins.size > 0; i++) {
      for (const [address, dc] of [...this.#pendingJoins]) {
        await this.join(world, { address, dc }, world.serving[i % world.serving.length]);
      }
      await world.run(1_000);
    }
  }

  async #forceIfNoMajority(world: SimCluster): Promise<void> {
    const voters = votersOf(world.ring);
    const lost = voters.filter((id) => !world.ids.includes(id));
    if (2 * lost.length >= voters.length) await this.#forceRing(world);
  }

  /** Runs `ring force` with all destroyed members marked as lost. */
  async #forceRing(world: SimCluster): Promise<void> {
    const present = world.ring.members.filter(({ state }) => state !== "left");
    const lost = present.map(({ id }) => id).filter((id) => !world.ids.includes(id));
    await world.admin(world.serving[0] ?? 1, "ring-force", { lost });
  }
}

function reasonOf(error: unknown): string {
  const cause = error instanceof Error ? error.cause : undefined;
  const message = error instanceof Error ? error.message : String(error);
  return cause instanceof Error ? `${message}: ${cause.message}` : message;
}
