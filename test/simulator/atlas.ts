/**
 * Which disks a run may destroy. An acknowledged write is on W disks, and while fewer than W of
 * them are lost before the others have made up for it, it must be kept: with W = 2, one. A run
 * within that promise must lose nothing; a run beyond it must still never show what was not
 * written.
 */
import type { NodeId } from "../../src/core/base/ids.ts";
import type { World } from "./world.ts";

export class Atlas {
  readonly isBeyond: boolean;
  /** Nodes whose disk is damaged, and is there still. */
  readonly damaged = new Set<NodeId>();
  #destroyed = 0;

  constructor({ isBeyond }: { readonly isBeyond: boolean }) {
    this.isBeyond = isBeyond;
  }

  /** Else a damaged disk may come to be the only one in its data centre before it is replaced. */
  get mayLeave(): boolean {
    return this.isBeyond || this.damaged.size === 0;
  }

  /** Whether what this node has on its disk may be lost now. */
  mayDestroy(world: World, node: NodeId): boolean {
    if (this.damaged.has(node)) return false;
    if (this.#destroyed === 0) return this.isBeyond || (isStaying(world) && standsOnW(world));
    // Without a majority of members nobody could be let in for those that are lost.
    const members = world.ring.members.filter(({ state }) => state !== "left");
    const gone = members.filter(({ id }) => this.damaged.has(id) || !world.ids.includes(id));
    return this.isBeyond && 2 * (members.length - gone.length - 1) > members.length;
  }

  destroyed(): void {
    this.#destroyed += 1;
  }
}

function isStaying({ ring }: World): boolean {
  return ring.members.every(({ state }) => state !== "leaving");
}

/**
 * Where a partition has fewer owners in a data centre than W, all that there are must do for a
 * write: few are there, or leave one after the other while clients still ask them, or leaving was
 * taken back after its partitions had gone.
 */
export function standsOnW({ ring, w }: Pick<World, "ring" | "w">): boolean {
  const { members, owners } = ring;
  const centres = new Map(members.map(({ id, dc }) => [id, dc]));
  const serving = members.filter(({ state }) => state === "member" || state === "leaving");
  return [...new Set(serving.map(({ dc }) => dc))].every((dc) =>
    // One more, because a coordinator may know a ring that is older or newer by one change.
    owners.every((row) => row.filter((id) => centres.get(id) === dc).length > w),
  );
}
