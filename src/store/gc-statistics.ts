/**
 * Per-partition statistics that let tombstone GC avoid full scans: each actor's newest counter, key
 * counts, and the Merkle leaves to sweep. The startup scan and every write update them.
 */

import { leavesPerTree, MerkleTree } from "../core/anti-entropy/merkle.ts";
import type { Actor, Millis, Partition } from "../core/base/ids.ts";
import { type Key, partitionOf } from "../core/base/key.ts";
import { hasCausalMetadata } from "../core/versions/gc-watermark.ts";
import { collectableAt } from "../core/versions/last-write-wins.ts";
import { isTombstone, type Versions } from "../core/versions/versions.ts";

export interface Tally {
  readonly seen: ReadonlyMap<Actor, number>;
  readonly keys: number;
  /** Number of keys with causal metadata that GC could remove. Includes tombstones. */
  readonly reapable: number;
  readonly tombstones: number;
  /** The earliest time at which GC can remove an expired sibling, or 0 for never. */
  readonly expiresFrom: Millis;
}

interface Count {
  readonly seen: Map<Actor, number>;
  keys: number;
  reapable: number;
  tombstones: number;
  expiresFrom: Millis;
  /** One flag per Merkle leaf, set if a key in it may have causal metadata or an expiry. */
  leaves: Uint8Array | undefined;
}

export class Census {
  readonly #counts: readonly Count[];
  readonly #places: MerkleTree;

  constructor(partitions: number) {
    this.#counts = Array.from({ length: partitions }, () => ({
      seen: new Map<Actor, number>(),
      keys: 0,
      reapable: 0,
      tombstones: 0,
      expiresFrom: 0,
      leaves: undefined,
    }));
    // Used only to map keys to leaves. The mapping is the same in every partition.
    this.#places = new MerkleTree({ partition: 0, partitions });
  }

  /** `before` is undefined for a new key, and `after` for a removed key. */
  changed(key: Key, before: Versions | undefined, after: Versions | undefined): void {
    const count = this.#counts[partitionOf(key, this.#counts.length)];
    if (count === undefined) return;
    if (before !== undefined) add(count, before, -1);
    if (after === undefined) return;
    add(count, after, 1);
    for (const { actor, counter } of after.vector) see(count, actor, counter);
    for (const { actor, counter } of after.dots) see(count, actor, counter);
    for (const { dot } of after.siblings) see(count, dot.actor, dot.counter);
    if (hasCausalMetadata(after) || expiryIn(after) > 0) {
      this.#mark(count, this.#places.leafOf(key));
    }
  }

  of(partition: Partition): Tally {
    const count = this.#counts[partition];
    if (count === undefined) throw new RangeError(`partition ${partition} is out of range`);
    return count;
  }

  /** Returns and clears the leaves to sweep. The sweep must report keys it skips to `onSkipped`. */
  takeMarked(partition: Partition): readonly number[] {
    const count = this.#counts[partition];
    const marked: number[] = [];
    count?.leaves?.forEach((mark, leaf) => {
      if (mark === 1) marked.push(leaf);
    });
    if (count !== undefined) {
      count.leaves = undefined;
      count.expiresFrom = 0;
    }
    return marked;
  }

  /** Marks the key's leaf again if a later sweep may have to change the key. */
  leave(key: Key, versions: Versions): void {
    const count = this.#counts[partitionOf(key, this.#counts.length)];
    if (count === undefined) return;
    const expiresFrom = expiryIn(versions);
    if (hasCausalMetadata(versions) || expiresFrom > 0) this.#mark(count, this.#places.leafOf(key));
    soonest(count, expiresFrom);
  }

  mark(partition: Partition, leaves: readonly number[]): void {
    const count = this.#counts[partition];
    if (count !== undefined) for (const leaf of leaves) this.#mark(count, leaf);
  }

  #mark(count: Count, leaf: number): void {
    count.leaves ??= new Uint8Array(leavesPerTree);
    count.leaves[leaf] = 1;
  }
}

function add(count: Count, versions: Versions, change: 1 | -1): void {
  count.keys += change;
  if (hasCausalMetadata(versions)) count.reapable += change;
  if (isTombstone(versions)) count.tombstones += change;
  if (change === 1) soonest(count, expiryIn(versions));
}

function see({ seen }: Count, actor: Actor, counter: number): void {
  if ((seen.get(actor) ?? 0) < counter) seen.set(actor, counter);
}

/** The earliest time at which GC can remove one of the siblings as expired, or 0 for never. */
function expiryIn({ siblings }: Versions): Millis {
  let first = 0;
  for (const sibling of siblings) {
    const end = collectableAt(sibling, siblings);
    if (end > 0 && (first === 0 || end < first)) first = end;
  }
  return first;
}

function soonest(count: Count, expiresAt: Millis): void {
  if (expiresAt === 0) return;
  if (count.expiresFrom === 0 || expiresAt < count.expiresFrom) count.expiresFrom = expiresAt;
}
