/**
 * To whom a hint goes: pure decisions from the ring. Within a data centre it goes to the node that
 * it was kept for. To another one a single hint was kept for all owners there, so any of them takes
 * it, and passes it on. Where the ring has changed meanwhile it goes to those who hold the key now.
 */
import type { NodeId } from "../base/ids.ts";
import type { Key } from "../base/key.ts";
import { unionOf } from "../ring/check-ring.ts";
import type { RingView } from "../ring/ring.ts";

export function isFar(ring: RingView, node: NodeId): boolean {
  return ring.dcOf(node) !== ring.dcOf(ring.self);
}

/**
 * Whether this node may keep anything for others. Once it is leaving and holds nothing it has said,
 * or is about to say, that nothing is lost with it; it may be struck out without hearing of it. And
 * when it has left, nobody comes for what it keeps.
 */
export function mayKeepHints(ring: RingView): boolean {
  const { state, self } = ring;
  if (ring.held().length > 0) return true;
  const own = state.members.find(({ id }) => id === self)?.state;
  return own !== "leaving" && own !== "left";
}

/** Whom a hint for `target` may be delivered to, the target itself first; nobody: see `heirsOf`. */
export function addresseesOf(ring: RingView, target: NodeId, key: Key): readonly NodeId[] {
  const holders = ring.holders(ring.partitionOf(key));
  const isThere = ring.isMember(target) && holders.includes(target);
  if (!isFar(ring, target)) return isThere ? [target] : [];
  const dc = ring.dcOf(target);
  const others = holders.filter((node) => node !== target && ring.dcOf(node) === dc);
  return isThere ? [target, ...others] : others;
}

/**
 * Who keeps on what this node has for a target that is away, when this node is going. Where the
 * target is near its hint counts as a copy: it must not go where there is one already.
 */
export function keepersOf(ring: RingView, target: NodeId, key: Key): readonly NodeId[] {
  if (mayKeepHints(ring)) return [];
  const partition = ring.partitionOf(key);
  const holders = isFar(ring, target) ? [] : ring.holders(partition);
  const others = ring.preference(partition).filter((node) => node !== ring.self);
  return others.filter((node) => !holders.includes(node));
}

/**
 * Who takes over what was kept for a target that holds the key no longer: the owners in its data
 * centre; when it owns nothing any more, those here, and one in each other data centre.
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

/** To whom a copy from another data centre is passed on by this one, which holds the key. */
export function neighboursOf(ring: RingView, key: Key): readonly NodeId[] {
  const holders = ring.holders(ring.partitionOf(key));
  return holders.filter((node) => node !== ring.self && !isFar(ring, node));
}
