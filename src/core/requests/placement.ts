/**
 * Chooses the replicas for a read or write: the first n live nodes of the preference list in the
 * coordinator's data centre (Dynamo, section 4.6). remote-replicas.ts handles other data centres.
 *
 * Each unreachable owner is replaced by a fallback node, which stores a hint and counts towards the
 * quorum. If fallback nodes are scarce, one covers several owners. If there are none, the
 * coordinator stores the hint, which does not count as an extra replica.
 */
import type { NodeId, Partition } from "../base/ids.ts";
import type { LivenessView } from "../node-context.ts";
import { isSameSet, unionOf } from "../ring/check-ring.ts";
import type { RingView } from "../ring/ring.ts";
import type { Tally } from "./quorum.ts";

/** Bit flags for the two owner sets of a joint quorum. */
export const inPresent = 1;
export const inFuture = 2;

/** The state of a write on one node. */
export interface Copy {
  readonly node: NodeId;
  /** The node is an owner or a pending owner of the partition. */
  readonly isHolder: boolean;
  /** Owners for which the node stores a hint. */
  readonly hintFor: NodeId[];
  /** The quorums that this write counts towards: `currentOwnersBit` and `pendingOwnersBit`. */
  sets: number;
  state: "waiting" | "acked" | "failed";
  /** The write was redirected to a fallback node or stored as a local hint. */
  isReplaced: boolean;
}

export interface Placement {
  /** The first element is the coordinator's local write. */
  readonly copies: Copy[];
  /** Owners that have no fallback node, so the coordinator stores their hints. */
  readonly kept: NodeId[];
  /** Owner sets in which the local write counts once the local hints are durable. */
  keptSets: number;
  /** Unused fallback nodes in preference order. Computed on first use. */
  spare: NodeId[] | undefined;
  readonly surroundings: Surroundings;
  present: readonly NodeId[];
  future: readonly NodeId[];
}

export interface Surroundings {
  readonly ring: RingView;
  readonly partition: Partition;
  readonly liveness: LivenessView;
  /** Count only owners and use no fallback nodes. */
  readonly strict: boolean;
}

interface ReadSurroundings extends Surroundings {
  /** Query this node after the other owners, because its replica is rebuilding. */
  readonly isSelfLast?: boolean;
  /** A hash of the key, used to spread reads over owners with similar latency. */
  readonly turn?: number;
}

/** Latencies count as similar if they are within this factor or within `similarLatencyMs`. */
const alikeFactor = 1.5;
const alikeMs = 1;

export function placeCopies(surroundings: Surroundings): Placement {
  const { ring, partition, liveness, strict } = surroundings;
  const { self } = ring;
  const present = ring.near(partition);
  const future = ring.nearFuture(partition) ?? [];
  const holders = future.length === 0 ? present : unionOf(present, future);
  const placement: Placement = {
    copies: [],
    kept: [],
    keptSets: 0,
    spare: undefined,
    surroundings,
    present,
    future,
  };
  const own = copyOf(placement, self, holders.includes(self));
  placement.copies.push(own);
  const dead: NodeId[] = [];
  for (const node of holders) {
    if (node === self) continue;
    if (liveness.isLive(node)) placement.copies.push(copyOf(placement, node, true));
    else dead.push(node);
  }
  if (own.isHolder && dead.length === 0) return placement;
  if (strict) {
    placement.kept.push(...dead);
    if (!own.isHolder) own.hintFor.push(...(dead.length === 0 ? holders : dead));
    return placement;
  }
  if (!own.isHolder) standInItself(placement, own, { dead, holders });
  for (const node of own.isHolder ? dead : dead.slice(1)) {
    const copy = standIn(placement, node) ?? sharer(placement, node);
    if (copy === undefined && own.isHolder) {
      placement.kept.push(node);
      placement.keptSets |= setsOf(placement, node);
    }
  }
  return placement;
}

/** Whether both rings count the partition's quorums among the same nodes. */
export function hasSameQuorums(a: RingView, b: RingView, partition: Partition): boolean {
  if (a === b) return true;
  return (
    isSameSet(a.near(partition), b.near(partition)) &&
    isSameSet(a.nearFuture(partition) ?? [], b.nearFuture(partition) ?? [])
  );
}

/**
 * Switches a strict write to the owner sets of `ring`. Copies on former owners stop counting.
 * Returns the copies added for new owners, which the caller must send.
 */
export function updateOwners(placement: Placement, ring: RingView): readonly Copy[] {
  const { copies, surroundings } = placement;
  const { partition } = surroundings;
  placement.present = ring.near(partition);
  placement.future = ring.nearFuture(partition) ?? [];
  for (const copy of copies) if (copy.isHolder) copy.sets = setsOf(placement, copy.node);
  const added = unionOf(placement.present, placement.future)
    .filter((node) => !copies.some((copy) => copy.node === node))
    .map((node) => copyOf(placement, node, true));
  copies.push(...added);
  return added;
}

/** Adds writes for owners that the local ring does not list yet. */
export function addHolders(placement: Placement, nodes: readonly NodeId[]): void {
  for (const node of nodes) {
    const isKnown = [...placement.present, ...placement.future].includes(node);
    if (!isKnown) placement.copies.push(copyOf(placement, node, true));
  }
}

/** Assigns the owner's write to the next live fallback node. Returns undefined if there is none. */
export function standIn(placement: Placement, owner: NodeId): Copy | undefined {
  placement.spare ??= sparesOf(placement);
  for (;;) {
    const node = placement.spare.shift();
    if (node === undefined) return undefined;
    if (!placement.surroundings.liveness.isLive(node)) continue;
    const copy = copyOf(placement, node, false);
    copy.hintFor.push(owner);
    copy.sets = setsOf(placement, owner);
    placement.copies.push(copy);
    return copy;
  }
}

function sparesOf({ surroundings, present, future }: Placement): NodeId[] {
  const { ring, partition, strict } = surroundings;
  if (strict) return [];
  return ring
    .preference(partition)
    .filter((node) => node !== ring.self && !present.includes(node) && !future.includes(node));
}

function setsOf({ present, future }: Placement, node: NodeId): number {
  return (present.includes(node) ? inPresent : 0) | (future.includes(node) ? inFuture : 0);
}

/** Counts acks and failures in one owner set. Undefined for the pending set outside a move. */
export function tallyOf(placement: Placement, set: number, w: number): Tally | undefined {
  const { copies, keptSets, present, future } = placement;
  const size = set === inPresent ? present.length : future.length;
  if (size === 0 && set === inFuture) return undefined;
  let asked = 0;
  let acked = 0;
  let failed = 0;
  for (const copy of copies) {
    if ((copy.sets & set) === 0) {
      if (copy === copies[0] && (keptSets & set) !== 0) asked += 1;
      continue;
    }
    asked += 1;
    if (copy.state === "acked") acked += 1;
    else if (copy.state === "failed") failed += 1;
  }
  return { need: Math.min(w, size), asked, acked, failed };
}

/**
 * The nodes that a read may query, in order: live owners (this node first, then by latency),
 * fallback nodes if an owner is down, and remote owners if all local ones are down.
 */
export interface Readers {
  readonly nodes: readonly NodeId[];
  /** `nodes` starts with `owners` local owners and ends with `remoteOwners` remote ones. */
  readonly owners: number;
  readonly farOwners: number;
  /** The largest possible quorum: live owners plus one substitute per unreachable owner. */
  readonly reachable: number;
}

export function readersOf({
  ring,
  partition,
  liveness,
  strict,
  isSelfLast = false,
  turn = 0,
}: ReadSurroundings): Readers {
  const { self } = ring;
  const owners = ring.near(partition);
  const nodes = livingOf(owners, self, liveness);
  takeTurns(nodes, { ring, liveness }, turn);
  // `liveByLatency` puts this node first if it is an owner.
  if (isSelfLast && nodes[0] === self) nodes.push(...nodes.splice(0, 1));
  const live = nodes.length;
  // With all owners live, reads rarely need fallback nodes, so they look them up on demand.
  if (strict || live === owners.length) {
    return { nodes, owners: live, farOwners: 0, reachable: live };
  }
  nodes.push(...standInsOf({ ring, partition, liveness }));
  // Fallback nodes have only recent writes. A slow remote read is better than a false "not found".
  const far = live > 0 ? [] : livingOf(ring.far(partition).flat(), self, liveness);
  nodes.push(...far.slice(0, owners.length));
  const farOwners = Math.min(far.length, owners.length);
  return { nodes, owners: live, farOwners, reachable: Math.min(nodes.length, owners.length) };
}

/** Returns live fallback nodes in preference order, at most one per owner. */
export function standInsOf({
  ring,
  partition,
  liveness,
}: Omit<Surroundings, "strict">): readonly NodeId[] {
  const owners = ring.near(partition);
  const isFit = (node: NodeId): boolean => liveness.isLive(node) && !owners.includes(node);
  return ring.preference(partition).filter(isFit).slice(0, owners.length);
}

/** Returns the live nodes: this node first, then by ascending latency. */
function livingOf(nodes: readonly NodeId[], self: NodeId, liveness: LivenessView): NodeId[] {
  const living: NodeId[] = [];
  for (const node of nodes) {
    if (!liveness.isLive(node)) continue;
    // Insertion sort, because the list is short.
    let at = living.length;
    while (at > 0 && isBetter(node, living[at - 1], self, liveness)) at -= 1;
    living.splice(at, 0, node);
  }
  return living;
}

/** Rotates the fastest peers by key hash, so that no owner serves all reads of a partition. */
function takeTurns(
  nodes: NodeId[],
  { ring, liveness }: Pick<Surroundings, "ring" | "liveness">,
  turn: number,
): void {
  const from = nodes[0] === ring.self ? 1 : 0;
  const first = nodes[from];
  if (first === undefined || turn === 0) return;
  const fastestMs = liveness.latencyMs(first);
  const limitMs = Math.max(fastestMs * alikeFactor, fastestMs + alikeMs);
  let to = from + 1;
  for (; to < nodes.length; to += 1) {
    const node = nodes[to];
    if (node === undefined || liveness.latencyMs(node) > limitMs) break;
  }
  const passed = turn % (to - from);
  if (passed > 0) nodes.splice(to - passed, 0, ...nodes.splice(from, passed));
}

function isBetter(
  node: NodeId,
  other: NodeId | undefined,
  self: NodeId,
  liveness: LivenessView,
): boolean {
  if (other === undefined || node === self) return true;
  return other !== self && liveness.latencyMs(node) < liveness.latencyMs(other);
}

function copyOf(placement: Placement, node: NodeId, isHolder: boolean): Copy {
  const sets = isHolder ? setsOf(placement, node) : 0;
  return { node, isHolder, hintFor: [], sets, state: "waiting", isReplaced: false };
}

/**
 * Makes a coordinator that is not an owner the fallback node for all unreachable owners. If all
 * owners are live, its hints do not count towards the quorum, because no read would query it.
 */
function standInItself(
  placement: Placement,
  own: Copy,
  { dead, holders }: { readonly dead: readonly NodeId[]; readonly holders: readonly NodeId[] },
): void {
  own.hintFor.push(...(dead.length === 0 ? holders : dead));
  for (const node of dead) own.sets |= setsOf(placement, node);
}

/** Adds the owner's hint to the write with the fewest hints, once fallback nodes run out. */
function sharer(placement: Placement, owner: NodeId): Copy | undefined {
  const sets = setsOf(placement, owner);
  let best: Copy | undefined;
  for (const copy of placement.copies) {
    if (copy.node === placement.copies[0]?.node) continue;
    // An owner is useful only if it does not already count in these owner sets.
    if (copy.isHolder && (copy.sets & sets) === sets) continue;
    if (best === undefined || rank(copy) < rank(best)) best = copy;
  }
  best?.hintFor.push(owner);
  if (best !== undefined) best.sets |= sets;
  return best;
}

function rank(copy: Copy): number {
  return copy.hintFor.length + (copy.isHolder ? 100 : 0);
}
