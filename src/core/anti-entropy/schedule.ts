/**
 * Which comparisons are due when nothing presses: every partition with every other near owner, in
 * one circle that is gone round in a set time. One of the two begins it, the one with the lower
 * number; a newcomer begins its own, because an owner need not know how far it is.
 *
 * A second circle, gone round more slowly, spans data centres: for each partition one owner here
 * is compared with one there, and what either lacks then spreads near by.
 */
import type { Millis, NodeId, Partition } from "../base/ids.ts";
import type { RingView } from "../ring/ring.ts";

export interface Pair {
  readonly partition: Partition;
  readonly peer: NodeId;
}

export interface Pace {
  /** The near circle is gone round in this time, and the far one in that. */
  readonly roundMs: Millis;
  readonly farRoundMs: Millis;
  isLive(node: NodeId): boolean;
}

/** At most so many partitions at once after a pause, so that a stall is not followed by a burst. */
const creditMax = 32;
/** Nor few at a time: they share frames, and at rest it is being woken that costs a node most. */
const batch = 12;

export class Rotation {
  readonly #near = new Circle();
  readonly #far = new Circle();
  #lastAt: Millis | undefined;

  /** The pairs whose turn it is. */
  take(now: Millis, ring: RingView, { roundMs, farRoundMs, isLive }: Pace): readonly Pair[] {
    const passed = now - (this.#lastAt ?? now);
    this.#lastAt = now;
    const near = this.#near.take(ring.held(), passed / roundMs);
    const far = this.#far.take(ring.held(), passed / farRoundMs);
    return [
      ...near.flatMap((partition) => nearPairs(ring, partition)),
      ...far.flatMap((partition) => farPairs(ring, partition, isLive)),
    ];
  }
}

/**
 * Partitions in turn, again and again. What is to be done for one is seen when its turn comes: to
 * list it for all of them whenever the ring changed cost each node some milliseconds, and all nodes
 * at the same time.
 */
class Circle {
  #next = 0;
  #credit = 0;

  take(held: readonly Partition[], rounds: number): readonly Partition[] {
    if (held.length === 0) return [];
    this.#credit = Math.min(creditMax, this.#credit + held.length * rounds);
    const taken: Partition[] = [];
    if (this.#credit < Math.min(batch, held.length / 4)) return taken;
    for (; this.#credit >= 1; this.#credit -= 1) {
      this.#next = (this.#next + 1) % held.length;
      const partition = held[this.#next];
      if (partition !== undefined) taken.push(partition);
    }
    return taken;
  }
}

function nearPairs(ring: RingView, partition: Partition): readonly Pair[] {
  const { self } = ring;
  const owners = ring.near(partition);
  const isOwner = owners.includes(self);
  const peers = owners.filter((peer) => (isOwner ? self < peer : peer !== self));
  return peers.map((peer) => ({ partition, peer }));
}

/** Of two data centres the one whose name comes first begins. */
function farPairs(
  ring: RingView,
  partition: Partition,
  isLive: (node: NodeId) => boolean,
): readonly Pair[] {
  const here = ring.dcOf(ring.self) ?? "";
  // The first that lives stands for the others: on both sides it is one and the same.
  if (ring.near(partition).find(isLive) !== ring.self) return [];
  const owners = ring.owners(partition);
  return ring.far(partition).flatMap((group) => {
    const peers = group.filter((node) => owners.includes(node));
    const [first] = peers;
    if (first === undefined || here >= (ring.dcOf(first) ?? "")) return [];
    const peer = peers.find(isLive);
    return peer === undefined ? [] : [{ partition, peer }];
  });
}
