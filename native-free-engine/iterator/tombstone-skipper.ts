/**
 * Tracks the run of consecutive deleted or expired keys that a scan is passing. Tells the iterator
 * when it can seek past a known empty range, and reports long runs as new empty ranges.
 */

import { compare, successorKey } from "../base/bytes.ts";
import { checkAttached } from "../base/copy-out.ts";
import { type CursorEntry, isExpiring } from "../base/cursor.ts";
import type { EmptyRange, EmptyRangeSet } from "./empty-ranges.ts";

/** Only every fourth key of a run is looked up, so isolated tombstones cost no lookup. */
const keysPerLookup = 4;
/** The cost assigned to a seek. The unit is one step over a tombstone. */
export const seekCost = 52;
/** Cheaper runs are not reported, because a seek would save little. */
const reportedCostMin = 64;

export interface TombstoneSkipperOptions {
  /** Ranges that are empty at the scan's sequence number. */
  readonly ranges: EmptyRangeSet;
  /** The time at which the scan evaluates expiry. */
  readonly time: number;
  readonly reverse: boolean;
  /** The scan's exclusive upper bound, or its inclusive lower bound in reverse. */
  readonly endKey: Uint8Array | undefined;
  /** Receives a run and the cost of passing it, in steps. */
  readonly onEmptyRange: (range: EmptyRange, cost: number) => void;
}

export class TombstoneSkipper {
  /** The number of entries that the scan has passed, in all runs. */
  passedCount = 0;
  readonly #options: TombstoneSkipperOptions;
  #keyCount = 0;
  #seekCount = 0;
  #latestExpiry = 0;
  /** The first and last keys of the run that were looked up, in iteration order. */
  #firstKey: Uint8Array | undefined;
  #lastKey: Uint8Array | undefined;

  constructor(options: TombstoneSkipperOptions) {
    this.#options = options;
  }

  /**
   * Adds a deleted or expired entry to the run. Returns the iterator's next move: step to the next
   * key, stop because the scan's range has ended, or seek past the returned range.
   */
  visit(entry: CursorEntry): "step" | "stop" | EmptyRange {
    this.passedCount += 1;
    if (isExpiring(entry.kind)) this.#latestExpiry = Math.max(this.#latestExpiry, entry.expiry);
    if (++this.#keyCount % keysPerLookup !== 0) return "step";
    const { ranges, time, reverse, endKey } = this.#options;
    const key = copyEntryKey(entry);
    // A run must end at the scan's bound: the scan omits tables beyond it, which may hold live keys.
    if (endKey !== undefined) {
      const order = compare(key, endKey);
      if (reverse ? order < 0 : order >= 0) return "stop";
    }
    this.#firstKey ??= key;
    this.#lastKey = key;
    const range = ranges.find(key, time);
    if (range === undefined) return "step";
    this.#seekCount += 1;
    this.#latestExpiry = Math.max(this.#latestExpiry, range.expiry);
    return range;
  }

  /** Ends the run. Call this at a live key, before repositioning the scan and when it closes. */
  endRun(): void {
    if (this.#keyCount > 0) this.#reportAndReset();
  }

  #reportAndReset(): void {
    const { reverse, onEmptyRange } = this.#options;
    const low = reverse ? this.#lastKey : this.#firstKey;
    const largest = reverse ? this.#firstKey : this.#lastKey;
    const cost = this.#keyCount + this.#seekCount * seekCost;
    if (cost >= reportedCostMin && low !== undefined && largest !== undefined) {
      onEmptyRange({ low, high: successorKey(largest), expiry: this.#latestExpiry }, cost);
    }
    this.#keyCount = 0;
    this.#seekCount = 0;
    this.#latestExpiry = 0;
    this.#firstKey = undefined;
    this.#lastKey = undefined;
  }
}

function copyEntryKey(entry: CursorEntry): Uint8Array {
  const { bytes, prefixAt, prefixLength, suffixAt, suffixLength } = entry;
  checkAttached(bytes, prefixLength + suffixLength);
  const key = new Uint8Array(prefixLength + suffixLength);
  for (let i = 0; i < prefixLength; i++) key[i] = bytes[prefixAt + i]!;
  for (let i = 0; i < suffixLength; i++) key[prefixLength + i] = bytes[suffixAt + i]!;
  return key;
}
