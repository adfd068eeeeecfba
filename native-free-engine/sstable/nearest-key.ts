/** Seeks within a data block in place, without a cursor or a copy of the block. */
import { allocateResultBytes } from "../base/copy-out.ts";
import { type LookupResult, present } from "../base/lookup-result.ts";
import { flagHasSequences, malformed, searchBlock } from "./block.ts";
import type { BlockBody } from "./block-body.ts";
import { BlockColumns } from "./block-columns.ts";

/** A seek to the nearest key: the first at or after `key`, or the last before it in reverse. */
export interface SeekKey {
  readonly key: Uint8Array;
  readonly hash: number;
  readonly reverse: boolean;
  /** An exact match prefers the newest version at or below this sequence number. */
  readonly sequence: number;
}

const columns = new BlockColumns();
const malformedEntry = "an entry extends past the end of its block";

/**
 * Returns the block's key that is nearest to `start`, and fills `found` with its newest version.
 * An exact forward match prefers the version visible at `start.sequence`, and returns `start.key`.
 * Returns undefined if there is no such key, or an error message if the block is malformed.
 */
export function findNearestInBlock(
  { bytes, at, end }: BlockBody,
  start: SeekKey,
  found: LookupResult,
): Uint8Array | string | undefined {
  const { key, hash, reverse, sequence } = start;
  // The hash tags find an exact match with fewer CPU cache misses than a binary search.
  if (
    !reverse &&
    searchBlock(bytes, at, end, key, 0, key.length, hash, sequence, found) === present
  )
    return key;
  const mayHaveVersions = (bytes[at + 6]! & flagHasSequences) !== 0;
  const result = columns.open(bytes, at, end, 0) ?? binarySearch(start, mayHaveVersions, found);
  columns.clear();
  return result;
}

function binarySearch(
  { key, reverse }: SeekKey,
  mayHaveVersions: boolean,
  found: LookupResult,
): Uint8Array | string | undefined {
  const bound = columns.lowerBound(key, 0, key.length, 0);
  if (bound === malformed) return malformedEntry;
  const i = reverse ? bound - 1 : bound;
  if (i < 0 || i === columns.entryCount) return undefined;
  const problem = columns.decodeEntry(i, found);
  if (problem !== undefined) return problem;
  const nearest = allocateResultBytes(columns.prefixLength + columns.suffixLength[i]!);
  columns.copyKey(i, nearest);
  if (!(reverse && mayHaveVersions)) return nearest;
  // A key's versions are stored newest first, so the reverse search has found the oldest.
  const newest = columns.lowerBound(nearest, 0, nearest.length, 0);
  return newest === malformed ? malformedEntry : (columns.decodeEntry(newest, found) ?? nearest);
}
