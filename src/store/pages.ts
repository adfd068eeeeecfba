/** Range reads: pages of a partition or of a target's hints, Merkle leaves, and keys by token. */

import { compare } from "../../native-free-engine/base/bytes.ts";
import type { Pair, Scan } from "../../native-free-engine/index.ts";
import type { MerkleTree } from "../core/anti-entropy/merkle.ts";
import type { Hash, Partition } from "../core/base/ids.ts";
import { partitionOf } from "../core/base/key.ts";
import type { StoreOutcome, StoreWorkOf } from "../core/events.ts";
import type { KeyDigest } from "../core/messages.ts";
import { digestOf } from "../core/versions/digest.ts";
import { applyWatermark } from "../core/versions/gc-watermark.ts";
import { type Entry, isEmpty } from "../core/versions/versions.ts";
import {
  copyKey,
  type KeyRange,
  keyIn,
  kindData,
  own,
  rangeOfHints,
  rangeOfPartition,
  rangeOfTokens,
} from "./keyspace.ts";
import { StoreError } from "./outcomes.ts";
import type { StoreContext } from "./store-context.ts";

interface Page {
  readonly entries: Entry[];
  bytes: number;
}

/** Returns false to stop the scan. */
type OnEntry = (entry: Entry, pair: Pair) => boolean;

/** Entries per engine read. Scans of small ranges start at `scanBatchMin` and double. */
const pairsAtOnce = 64;
const pairsFirst = 2;

export class Pages {
  readonly #parts: StoreContext;

  constructor(parts: StoreContext) {
    this.#parts = parts;
  }

  async list({
    partition,
    after,
    limit,
    bytes,
    isAwaited,
  }: StoreWorkOf<"list">): Promise<StoreOutcome> {
    const { gte, lt } = rangeOfPartition(partition, this.#parts.partitions);
    const range = after === undefined ? { gte, lt } : { gt: copyKey(after, own).slice(), lt };
    const page: Page = { entries: [], bytes: 0 };
    const { round } = this.#parts.floors.of(partition);
    const isEnd = await this.#each(range, adder(page, { limit, bytes }), { isAwaited });
    return { kind: "entries", entries: page.entries, isEnd, round };
  }

  async byToken({ partition, tokens, bytes }: StoreWorkOf<"by-token">): Promise<StoreOutcome> {
    const { round } = this.#parts.floors.of(partition);
    const page: Page = { entries: [], bytes: 0 };
    const ranges = tokens.map((token) => rangeOfTokens(token, token));
    const isEnd = await this.#eachWithin(partition, ranges, adder(page, { bytes }));
    return { kind: "entries", entries: page.entries, isEnd, round };
  }

  async leaf({ partition, leaves }: StoreWorkOf<"leaf">): Promise<StoreOutcome> {
    const tree = this.#parts.trees.treeOf(partition);
    const digests: KeyDigest[] = [];
    if (tree === undefined) return { kind: "leaf", digests };
    await this.#eachWithin(
      partition,
      rangesOf(tree, leaves),
      ({ key: { high, low }, versions }) => {
        digests.push({ token: { high, low }, digest: digestOf(versions) });
        return true;
      },
    );
    return { kind: "leaf", digests };
  }

  async hints({ target, bytes }: StoreWorkOf<"read-hints">): Promise<StoreOutcome> {
    const { hints } = this.#parts;
    const range = rangeOfHints(target);
    const foundLowest = hints.lowestFinder(target);
    const page: Page = { entries: [], bytes: 0 };
    const isLast = await this.#each(
      { ...range, gte: hints.lowest(target) ?? range.gte },
      adder(page, { bytes, onFirst: foundLowest }),
    );
    return { kind: "hints", entries: page.entries, isLast };
  }

  /** Returns true if the scan reached the end of the range. */
  async #each(
    range: Partial<KeyRange> & { readonly gt?: Uint8Array },
    onEntry: OnEntry,
    { isAwaited = false }: { readonly isAwaited?: boolean | undefined } = {},
  ): Promise<boolean> {
    const scan = this.#parts.engine.scan({ ...range, lowPriority: !isAwaited });
    try {
      return await this.#read(scan, { first: pairsAtOnce }, onEntry);
    } finally {
      await scan.close();
    }
  }

  /** Scans small ranges with one iterator, because opening one costs more than a few reads. */
  async #eachWithin(
    partition: Partition,
    ranges: readonly KeyRange[],
    onEntry: OnEntry,
  ): Promise<boolean> {
    const { engine, partitions } = this.#parts;
    const scan = engine.scan({ ...rangeOfPartition(partition, partitions), lowPriority: true });
    try {
      for (const { gte, lt } of ranges) {
        scan.seek(gte);
        if (!(await this.#read(scan, { first: pairsFirst, lt }, onEntry))) return false;
      }
      return true;
    } finally {
      await scan.close();
    }
  }

  async #read(
    scan: Scan,
    { first, lt }: { readonly first: number; readonly lt?: Uint8Array },
    onEntry: OnEntry,
  ): Promise<boolean> {
    for (let count = first; ; count = Math.min(2 * count, pairsAtOnce)) {
      const pairs = await scan.nextMany(count);
      for (const pair of pairs) {
        if (lt !== undefined && compare(pair[0], lt) >= 0) return true;
        const entry = this.#entryOf(pair);
        // Skip tombstones below the GC watermark.
        if (!isEmpty(entry.versions) && !onEntry(entry, pair)) return false;
      }
      if (pairs.length < count) return true;
    }
  }

  #entryOf([engineKey, record]: Pair): Entry {
    const { decode, floors, partitions } = this.#parts;
    const key = keyIn(engineKey);
    if (key === undefined) {
      throw new StoreError("CORRUPTION", "the store contains a malformed key");
    }
    const versions = decode(record);
    if (engineKey[0] !== kindData) return { key, versions };
    return { key, versions: applyWatermark(versions, floors.of(partitionOf(key, partitions))) };
  }
}

/** Returns a visitor that fills `page` up to its bounds. The first entry may exceed `bytes`. */
function adder(
  page: Page,
  bounds: {
    readonly limit?: number;
    readonly bytes: number;
    readonly onFirst?: (engineKey: Uint8Array) => void;
  },
): OnEntry {
  const { limit = Number.POSITIVE_INFINITY, bytes, onFirst } = bounds;
  return (entry, [engineKey, record]) => {
    if (page.entries.length >= limit) return false;
    if (page.entries.length > 0 && page.bytes >= bytes) return false;
    if (page.entries.length === 0) onFirst?.(engineKey);
    page.entries.push(entry);
    page.bytes += engineKey.length + record.length;
    return true;
  };
}

/** Adjacent leaves are merged into one range. */
export function rangesOf(tree: MerkleTree, leaves: readonly number[]): readonly KeyRange[] {
  const ranges: { first: Hash; last: Hash }[] = [];
  let previous = Number.NaN;
  for (const leaf of [...new Set(leaves)].sort((a, b) => a - b)) {
    const { first, last } = tree.rangeOf(leaf);
    const open = ranges.at(-1);
    if (open !== undefined && leaf === previous + 1) open.last = last;
    else ranges.push({ first, last });
    previous = leaf;
  }
  return ranges.map(({ first, last }) => rangeOfTokens(first, last));
}
