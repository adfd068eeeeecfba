/**
 * Chooses the recipients of hints. Within a data centre, a hint goes to its target. A remote data
 * centre has one hint for all its owners, and any of them can accept and relay it. If the target no
 * longer replicates the key, the hint goes to the current owners.
 */
import type { NodeId } from "../base/ids.ts";
import type { Key } from "../base/key.ts";
import { unionOf } from "../ring/check-ring.ts";
import type { RingView } from "../ring/ring.ts";

export function isFar(ring: RingView, node: NodeId): boolean {
  return ring.dcOf(node) !== ring.dcOf(ring.self);
}

/**
 * False once a leaving node has no partitions left. From then on it can be removed from the ring
 * without notice, and any new hint would be lost.
 */
export function mayKeepHints(ring: RingView): boolean {
  const { state, self } = ring;
  if (ring.held().length > 0) return true;
  const own = state.members.find(({ id }) => id === self)?.state;
  return own !== "leaving" && own !== "left";
}

/** Nodes that can accept a hint for `target`, the target first. If empty, use `newOwnersOf`. */
export function addresseesOf(ring: RingView, target: NodeId, key: Key): readonly NodeId[] {
  const holders = ring.holders(ring.partitionOf(key));
  const isThere = ring.isMember(target) && holders.includes(target);
  if (!isFar(ring, target)) return isThere ? [target] : [];
  const dc = ring.dcOf(target);
  const others = holders.filter((node) => node !== target && ring.dcOf(node) === dc);
  return isThere ? [target, ...others] : others;
}

/**
 * Nodes that can take over a leaving node's hint for an unreachable target. A hint for a local
 * target counts as a replica, so nodes that already replicate the key are excluded.
 */
export function keepersOf(ring: RingView, target: NodeId, key: Key): readonly NodeId[] {
  if (mayKeepHints(ring)) return [];
  const partition = ring.partitionOf(key);
  const holders = isFar(ring, target) ? [] : ring.holders(partition);
  const others = ring.preference(partition).filter((node) => node !== ring.self);
  return others.filter((node) => !holders.includes(node));
}

/**
 * New targets for a hint when `target` no longer replicates the key: the owners in its data centre,
 * or in all data centres if it has none. One owner represents each remote data centre.
 */
export function heirsOf(ring: RingView, target: NodeId, key: Key): readonly NodeId[] {
  const partition = ring.partitionOf(key);
  const dc = ring.dcOf(target);
  const there = ring.holders(partition).filter((node) => ring.dcOf(node) === dc);
  if (there.length > 0) return isFar(ring, target) ? there.slice(0, 1) : there;
  const far = ring.far(partition).flatMap((holders) => holders.slice(0, 1));
  const here = unionOf(ring.near(partition), ring.nearFuture(partition) ?? []);
  return unionOf(here, far);
}

/** The other replicas of the key in this data centre. */
export function neighboursOf(ring: RingView, key: Key): readonly NodeId[] {
  const holders = ring.holders(ring.partitionOf(key));
  return holders.filter((node) => node !== ring.self && !isFar(ring, node));
}
