/** The changes to a four-node ring that the kill campaign interrupts. */
import type { NodeId } from "../../../src/core/base/ids.ts";
import type { Member, RingState } from "../../../src/core/ring/ring-state.ts";
import type { World } from "../world.ts";

export interface RingChange {
  readonly name: string;
  prepare(world: World): Promise<void>;
  ask(world: World, via: NodeId): Promise<unknown>;
  /** Whether the cluster accepted the request, so that no retry is needed. */
  isBegun(world: World): boolean;
  isMade(after: RingState, before: RingState): boolean;
}

export const founders = 4;
const askMs = 2_000;
const newcomer = "newcomer:7400";
const gone = 3;
const address = `n${gone}:7400`;

export const ringChanges: readonly RingChange[] = [
  {
    name: "join",
    prepare: async () => {},
    ask: (world, via) => world.join(via, { address: newcomer }, askMs),
    isBegun: (world) => world.ids.length > founders,
    isMade: ({ owners, members }) =>
      members.filter(isMember).length === founders + 1 && spreadOf(owners, members) <= 1,
  },
  {
    name: "leave",
    prepare: async () => {},
    ask: (world, via) => world.admin(via, "leave", { node: founders }, askMs),
    isBegun: (world) => !world.ring.members.filter(isMember).some(({ id }) => id === founders),
    isMade: ({ owners, members }) =>
      members.filter(isMember).length === founders - 1 && spreadOf(owners, members) <= 1,
  },
  {
    // A node with an empty directory joins at a member's address and takes over its partitions.
    name: "replacement",
    prepare: async (world) => {
      world.forget(gone);
      await world.run(6_000);
    },
    ask: (world, via) => world.join(via, { address }, askMs),
    isBegun: (world) => world.ids.length === founders,
    isMade: ({ owners, members }, before) => {
      const heir = members.findLast((member) => member.address === address && isMember(member));
      const inherited = before.owners.map((row) => row.map((id) => (id === gone ? heir?.id : id)));
      return JSON.stringify(owners) === JSON.stringify(inherited);
    },
  },
];

function isMember({ state }: Member): boolean {
  return state === "member";
}

/** The largest difference in partition count between two members. */
function spreadOf(owners: RingState["owners"], members: readonly Member[]): number {
  const shares = members
    .filter(isMember)
    .map(({ id }) => owners.filter((row) => row.includes(id)).length);
  return Math.max(...shares) - Math.min(...shares);
}
