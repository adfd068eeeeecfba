/** Changes of a ring of four, for who would have one of them end in the middle. */
import type { NodeId } from "../../../src/core/base/ids.ts";
import type { Member, RingState } from "../../../src/core/ring/ring-state.ts";
import type { World } from "../world.ts";

export interface RingChange {
  readonly name: string;
  /** What it is made for. */
  prepare(world: World): Promise<void>;
  ask(world: World, via: NodeId): Promise<unknown>;
  /** Nobody has to ask again. */
  isBegun(world: World): boolean;
  /** What the ring has to be like in the end. */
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
    // An empty directory at a member's address: a new number in the old place.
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

/** By how many partitions the shares of two members differ at most. */
function spreadOf(owners: RingState["owners"], members: readonly Member[]): number {
  const shares = members
    .filter(isMember)
    .map(({ id }) => owners.filter((row) => row.includes(id)).length);
  return Math.max(...shares) - Math.min(...shares);
}
