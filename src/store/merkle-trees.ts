/**
 * The Merkle trees of all partitions. The startup scan adds existing keys from a snapshot while new
 * writes add their changes. Hashes combine by XOR, so the order does not matter.
 */

import { MerkleTree } from "../core/anti-entropy/merkle.ts";
import { type Hash, type Partition, zeroHash } from "../core/base/ids.ts";
import { type Key, partitionOf } from "../core/base/key.ts";
import type { StoreOutcome, StoreWorkOf } from "../core/events.ts";

const noLeaves = new Uint8Array(0);

export class MerkleTrees {
  readonly #trees: readonly MerkleTree[];
  /** The startup scan has finished all partitions below this index. */
  #scannedCount = 0;
  /** Queued or running tombstone GC passes per partition. Anti-entropy skips these partitions. */
  readonly #pendingGcPasses = new Map<Partition, number>();
  /** Partitions whose Merkle trees are incomplete because the startup scan found corruption. */
  readonly #damagedPartitions = new Set<Partition>();

  constructor(partitions: number) {
    this.#trees = Array.from(
      { length: partitions },
      (_, partition) => new MerkleTree({ partition, partitions }),
    );
  }

  replaceDigest(key: Key, before: Hash | undefined, after: Hash | undefined): void {
    this.#trees[partitionOf(key, this.#trees.length)]?.replace(key, before, after);
  }

  treeOf(partition: Partition): MerkleTree | undefined {
    return this.#trees[partition];
  }

  setScannedPartitionCount(count: number): void {
    this.#scannedCount = count;
  }

  markDamaged(partition: Partition): void {
    this.#damagedPartitions.add(partition);
  }

  adjustPendingGcPasses(partition: Partition, delta: 1 | -1): void {
    const count = (this.#pendingGcPasses.get(partition) ?? 0) + delta;
    if (count > 0) this.#pendingGcPasses.set(partition, count);
    else this.#pendingGcPasses.delete(partition);
  }

  hasPendingGcPass(partition: Partition): boolean {
    return this.#pendingGcPasses.has(partition);
  }

  /** Whether the startup scan has read the whole partition without errors. */
  isComplete(partition: Partition): boolean {
    return partition < this.#scannedCount && !this.#damagedPartitions.has(partition);
  }

  /** Reports the partition's root hash and its non-empty Merkle leaves. */
  occupiedLeaves(partition: Partition): StoreOutcome {
    const tree = this.#trees[partition];
    const ready = tree !== undefined && this.isReady(partition);
    if (!ready) return { kind: "occupied", ready, root: zeroHash, leaves: noLeaves };
    return { kind: "occupied", ready, root: tree.root(), leaves: tree.occupiedLeaves() };
  }

  readHashes({ partition, level, parents }: StoreWorkOf<"tree">, round: number): StoreOutcome {
    const tree = this.#trees[partition];
    const isReady = this.isReady(partition);
    if (tree === undefined || !isReady) return { kind: "tree", ready: false, round, hashes: [] };
    if (level === "root") return { kind: "tree", ready: true, round, hashes: [tree.root()] };
    const hashes = level === "children" ? tree.children() : tree.leaves(parents);
    return { kind: "tree", ready: true, round, hashes };
  }

  /** Whether the partition's Merkle tree is fully built and no tombstone GC pass is pending. */
  isReady(partition: Partition): boolean {
    return this.isComplete(partition) && !this.#pendingGcPasses.has(partition);
  }
}
