/**
 * Schedules periodic exchanges. Within a data centre, each pair of owners compares each partition
 * once per interval, started by the node with the lower ID. A pending owner starts its own
 * exchanges, because the owners do not track its progress.
 *
 * Between data centres, one owner on each side compares the partition at a longer interval. Local
 * exchanges then spread the repairs.
 */
import type { Millis, NodeId, Partition } from "../base/ids.ts";
import type { RingView } from "../ring/ring.ts";

export interface Pair {
  readonly partition: Partition;
  readonly peer: NodeId;
}

export interface Pace {
  /** Time for one pass over all partitions within the data centre. */
  readonly roundMs: Millis;
  readonly farRoundMs: Millis;
  isLive(node: NodeId): boolean;
}

/** Limit on partitions per batch, which prevents a burst after a stall. */
const creditMax = 32;
/** Batching lets messages share frames and reduces wake-ups, the main CPU cost of an idle node. */
const batch = 12;

export class Rotation {
  readonly #near = new Circle();
  readonly #far = new Circle();
  #lastAt: Millis | undefined;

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
 * Cycles through the partitions at a given rate. Peers are chosen when a partition is due, because
 * precomputing them cost every node several milliseconds at each ring change.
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

/** The data centre with the name that sorts first starts the exchange. */
function farPairs(
  ring: RingView,
  partition: Partition,
  isLive: (node: NodeId) => boolean,
): readonly Pair[] {
  const here = ring.dcOf(ring.self) ?? "";
  // The first live owner represents its data centre.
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
