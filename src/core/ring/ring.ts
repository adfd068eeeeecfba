/**
 * One node's view of an epoch: maps keys to partitions, and partitions to owners and fallback
 * nodes. Quorums count the owners in the node's own data centre. The view is immutable, so
 * per-request lookups are cached.
 */
import type { NodeId, Partition } from "../base/ids.ts";
import { type Key, partitionOf } from "../base/key.ts";
import { movesUnderWay } from "./active-moves.ts";
import { isSameSet, unionOf } from "./check-ring.ts";
import type { Member, Move, RingState } from "./ring-state.ts";

/** The installed ring. Each epoch replaces the whole view. */
export interface RingView {
  readonly state: RingState;
  readonly self: NodeId;
  readonly partitions: number;
  /** The moves in progress. The rest of `state.moves` wait for these to complete. */
  readonly underWay: readonly Move[];
  partitionOf(key: Key): Partition;
  /** Returns the current owners, grouped by data centre. */
  owners(partition: Partition): readonly NodeId[];
  /** Returns the owners after the partition's active move, or undefined if it has none. */
  future(partition: Partition): readonly NodeId[] | undefined;
  /** Returns the current and pending owners, all of which must receive every write. */
  holders(partition: Partition): readonly NodeId[];
  /** Returns the owners in this node's data centre, or all owners if it has none. */
  near(partition: Partition): readonly NodeId[];
  /** Returns `localOwners` as of after the active move, or undefined if they do not change. */
  nearFuture(partition: Partition): readonly NodeId[] | undefined;
  /** Returns the remaining replicas, as one list per remote data centre. */
  far(partition: Partition): readonly (readonly NodeId[])[];
  /**
   * Returns the local owners, then the fallback nodes in ring order. Fallback nodes come from the
   * local data centre, unless it has no owner of the partition yet.
   */
  preference(partition: Partition): readonly NodeId[];
  /** Returns the data centre of a current or former member, otherwise undefined. */
  dcOf(node: NodeId): string | undefined;
  /** Returns the partitions of which this node is an owner or a pending owner. */
  held(): readonly Partition[];
  isMember(node: NodeId): boolean;
}

const nobody: readonly NodeId[] = [];
const nowhere: readonly (readonly NodeId[])[] = [];

interface StandIns {
  readonly staying: readonly NodeId[];
  readonly leaving: ReadonlySet<NodeId>;
  /** Each partition's first eligible owner, or undefined if that node is leaving. */
  readonly heads: readonly (NodeId | undefined)[];
  readonly leaders: ReadonlySet<NodeId>;
}

export class Ring implements RingView {
  readonly state: RingState;
  readonly self: NodeId;
  readonly partitions: number;
  /** Undefined if this node has never been a member. */
  readonly selfState: Member["state"] | undefined;
  readonly underWay: readonly Move[];
  readonly #futures = new Map<Partition, readonly NodeId[]>();
  readonly #holders: (readonly NodeId[])[] = [];
  readonly #preferences: (readonly NodeId[])[] = [];
  readonly #near: (readonly NodeId[])[] = [];
  readonly #far: (readonly (readonly NodeId[])[])[] = [];
  readonly #racks = new Map<NodeId, string>();
  readonly #dcs = new Map<NodeId, string>();
  readonly #dc: string | undefined;
  readonly #isSpread: boolean;
  readonly #staying: readonly NodeId[];
  /** Leaving nodes are the last choice as fallback nodes. */
  readonly #leaving: readonly NodeId[];
  #held: readonly Partition[] | undefined;
  #heldBy: ReadonlyMap<NodeId, number> | undefined;
  #standInsHere: StandIns | undefined;
  #standInsAnywhere: StandIns | undefined;

  constructor(state: RingState, self: NodeId) {
    this.state = state;
    this.self = self;
    this.partitions = state.owners.length;
    this.selfState = state.members.find(({ id }) => id === self)?.state;
    this.underWay = movesUnderWay(state);
    for (const { partition, to } of this.underWay) this.#futures.set(partition, to);
    for (const { id, dc } of state.members) this.#dcs.set(id, dc);
    this.#dc = this.#dcs.get(self);
    this.#isSpread = new Set(this.#dcs.values()).size > 1;
    const present = state.members.filter((member) => member.state !== "left");
    for (const { id, dc, rack } of present) this.#racks.set(id, `${dc}\0${rack}`);
    this.#staying = present.filter((one) => one.state === "member").map(({ id }) => id);
    this.#leaving = present.filter((one) => one.state === "leaving").map(({ id }) => id);
  }

  partitionOf(key: Key): Partition {
    return partitionOf(key, this.partitions);
  }

  owners(partition: Partition): readonly NodeId[] {
    return this.state.owners[partition] ?? nobody;
  }

  future(partition: Partition): readonly NodeId[] | undefined {
    return this.#futures.get(partition);
  }

  holders(partition: Partition): readonly NodeId[] {
    this.#holders[partition] ??= this.#findHolders(partition);
    return this.#holders[partition];
  }

  near(partition: Partition): readonly NodeId[] {
    this.#near[partition] ??= this.#findNear(partition);
    return this.#near[partition];
  }

  nearFuture(partition: Partition): readonly NodeId[] | undefined {
    const future = this.future(partition);
    if (future === undefined) return undefined;
    const near = this.near(partition);
    const here = future.filter((node) => this.#isHere(node));
    const found = near.some((node) => this.#isHere(node)) ? here : future;
    return found.length === 0 || isSameSet(found, near) ? undefined : found;
  }

  far(partition: Partition): readonly (readonly NodeId[])[] {
    this.#far[partition] ??= this.#findFar(partition);
    return this.#far[partition];
  }

  dcOf(node: NodeId): string | undefined {
    return this.#dcs.get(node);
  }

  preference(partition: Partition): readonly NodeId[] {
    this.#preferences[partition] ??= this.#findPreference(partition);
    return this.#preferences[partition];
  }

  held(): readonly Partition[] {
    this.#held ??= this.#findHeld();
    return this.#held;
  }

  /** Returns the number of partitions of which the node is an owner or a pending owner. */
  heldBy(node: NodeId): number {
    this.#heldBy ??= this.#countHeld();
    return this.#heldBy.get(node) ?? 0;
  }

  isMember(node: NodeId): boolean {
    return this.#racks.has(node);
  }

  #findHolders(partition: Partition): readonly NodeId[] {
    const owners = this.owners(partition);
    const future = this.#futures.get(partition);
    return future === undefined ? owners : unionOf(owners, future);
  }

  #findNear(partition: Partition): readonly NodeId[] {
    const owners = this.owners(partition);
    const here = owners.filter((node) => this.#isHere(node));
    return here.length === 0 || here.length === owners.length ? owners : here;
  }

  #findFar(partition: Partition): readonly (readonly NodeId[])[] {
    if (!this.#isSpread) return nowhere;
    const near = new Set([...this.near(partition), ...(this.nearFuture(partition) ?? [])]);
    const groups = new Map<string | undefined, NodeId[]>();
    for (const node of this.holders(partition)) {
      if (near.has(node)) continue;
      const dc = this.dcOf(node);
      const group = groups.get(dc);
      if (group === undefined) groups.set(dc, [node]);
      else group.push(node);
    }
    return [...groups.values()];
  }

  /**
   * Fallback nodes are the primaries of the following partitions, which spreads a down node's load
   * over many nodes. Racks without a replica come first, because the owner's whole rack may have
   * failed.
   */
  #findPreference(partition: Partition): readonly NodeId[] {
    const owners = this.near(partition);
    const { staying, leaving, heads, leaders } = this.#standInsFor(owners);
    const found = new Set(owners);
    const reachable = new Set([...owners, ...leaders]).size;
    for (let step = 1; step < this.partitions && found.size < reachable; step++) {
      const head = heads[(partition + step) % this.partitions];
      if (head !== undefined) found.add(head);
    }
    for (const node of staying) found.add(node);
    const racks = new Set(owners.map((node) => this.#racks.get(node)));
    const standIns = [...found].slice(owners.length);
    const isElsewhere = (node: NodeId): boolean => !racks.has(this.#racks.get(node));
    return [
      ...owners,
      ...standIns.filter(isElsewhere),
      ...standIns.filter((node) => !isElsewhere(node)),
      ...[...leaving].filter((node) => !found.has(node)),
    ];
  }

  #standInsFor(owners: readonly NodeId[]): StandIns {
    const isHere = owners.every((node) => this.#isHere(node));
    if (isHere) {
      this.#standInsHere ??= this.#findStandIns((node) => this.#isHere(node));
      return this.#standInsHere;
    }
    this.#standInsAnywhere ??= this.#findStandIns(() => true);
    return this.#standInsAnywhere;
  }

  /**
   * Computed once per ring. Searching the primaries for a new node that owns nothing, once for each
   * of 256 partitions, blocked requests for 30 ms.
   */
  #findStandIns(mayStandIn: (node: NodeId) => boolean): StandIns {
    const leaving = new Set(this.#leaving.filter(mayStandIn));
    const heads = this.state.owners.map((_owners, partition) => {
      const head = this.near(partition).find(mayStandIn);
      return head === undefined || leaving.has(head) ? undefined : head;
    });
    const leaders = new Set(heads.filter((head) => head !== undefined));
    return { staying: this.#staying.filter(mayStandIn), leaving, heads, leaders };
  }

  #findHeld(): readonly Partition[] {
    const held: Partition[] = [];
    for (let partition = 0; partition < this.partitions; partition++) {
      if (this.holders(partition).includes(this.self)) held.push(partition);
    }
    return held;
  }

  #countHeld(): ReadonlyMap<NodeId, number> {
    const counts = new Map<NodeId, number>();
    for (let partition = 0; partition < this.partitions; partition++) {
      for (const node of this.holders(partition)) counts.set(node, (counts.get(node) ?? 0) + 1);
    }
    return counts;
  }

  #isHere(node: NodeId): boolean {
    return this.#dcs.get(node) === this.#dc;
  }
}
