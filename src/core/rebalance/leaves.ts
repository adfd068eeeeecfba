/**
 * Helpers for transfer progress. A bitmap of non-empty Merkle leaves lets an interrupted transfer
 * resume without a saved position and without resending keys.
 */

import { leavesPerTree } from "../anti-entropy/merkle.ts";
import type { Hash, Partition } from "../base/ids.ts";

/** The bitmap has one bit per leaf, least significant bit first. */
export function isLeafSet(bitmap: Uint8Array, leaf: number): boolean {
  return (((bitmap[leaf >> 3] ?? 0) >> (leaf & 7)) & 1) === 1;
}

export function countSetLeaves(bitmap: Uint8Array): number {
  let count = 0;
  for (let leaf = 0; leaf < leavesPerTree; leaf++) count += Number(isLeafSet(bitmap, leaf));
  return count;
}

/** Returns the fraction of the partition's token range that precedes `token`, from 0 to 1. */
export function fractionBefore(token: Hash, partition: Partition, partitions: number): number {
  const width = 2 ** 32 / partitions;
  const position = token.high + token.low / 2 ** 32;
  return Math.min(1, Math.max(0, (position - partition * width) / width));
}
