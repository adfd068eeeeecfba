/**
 * What the reference models share. A model is a pure function from a set of writes to the results
 * that a read may return. It imports nothing from the product.
 */

export interface Write<Change> {
  readonly change: Change;
  /** The write took effect at one instant of this interval. */
  readonly from: number;
  readonly to: number;
  /** The writes of the key that this one observed. */
  readonly saw: ReadonlySet<Write<Change>>;
  /** The key's expiry time after this write, where it was made. -Infinity if it left the key absent. */
  readonly expiresAt: number;
  /** Set if the call reached no owner of the key, or if faults may have caused that. */
  readonly missedOwners?: "certainly" | "possibly" | undefined;
}

/** Returns the writes that none of `removers` saw. */
export function unseenBy<C>(
  removers: readonly Write<C>[],
  writes: readonly Write<C>[],
): Write<C>[] {
  return writes.filter((write) => !removers.some(({ saw }) => saw.has(write)));
}

/** Returns the writes that may be the latest. There are several only if their intervals overlap. */
export function latestOf<C>(writes: readonly Write<C>[]): Write<C>[] {
  return writes.filter(({ to }) => !writes.some(({ from }) => from > to));
}

/** A write replaces the expiry times that it saw. Of concurrent ones, the later time applies. */
export function expiryOf<C>(writes: readonly Write<C>[]): number {
  return Math.max(...unseenBy(writes, writes).map(({ expiresAt }) => expiresAt));
}

/** A key expires as a whole. Returns the writes since it last expired. `writes` are in time order. */
export function unexpired<C>(writes: readonly Write<C>[], now: number): Write<C>[] {
  let live: Write<C>[] = [];
  for (const write of writes) live = expiryOf(live) <= write.from ? [write] : [...live, write];
  return expiryOf(live) <= now ? [] : live;
}
