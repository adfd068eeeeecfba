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
  decodeRecordKey,
  type EngineKeyRange,
  encodeRecordKey,
  kindData,
  rangeOfHints,
  rangeOfPartition,
  rangeOfTokens,
  selfTarget,
} from "./keyspace.ts";
import { StoreError } from "./outcomes.ts";
import type { StoreContext } from "./store-context.ts";

interface Page {
  readonly entries: Entry[];
  bytes: number;
}

/** Returns false to stop the scan. */
type EntryVisitor = (entry: Entry, pair: Pair) => boolean;

/** Entries per engine read. Scans of small ranges start at `scanBatchMin` and double. */
const scanBatchMax = 64;
const scanBatchMin = 2;

export class PageReader {
  readonly #context: StoreContext;

  constructor(context: StoreContext) {
    this.#context = context;
  }

  async list({
    partition,
    after,
    limit,
    bytes,
    isAwaited,
  }: StoreWorkOf<"list">): Promise<StoreOutcome> {
    const { gte, lt } = rangeOfPartition(partition, this.#context.partitions);
    const range =
      after === undefined ? { gte, lt } : { gt: encodeRecordKey(after, selfTarget).slice(), lt };
    const page: Page = { entries: [], bytes: 0 };
    const { round } = this.#context.watermarks.get(partition);
    const isEnd = await this.#scanRange(range, pageFiller(page, { limit, bytes }), { isAwaited });
    return { kind: "entries", entries: page.entries, isEnd, round };
  }

  async readByToken({ partition, tokens, bytes }: StoreWorkOf<"by-token">): Promise<StoreOutcome> {
    const { round } = this.#context.watermarks.get(partition);
    const page: Page = { entries: [], bytes: 0 };
    const ranges = tokens.map((token) => rangeOfTokens(token, token));
    const isEnd = await this.#scanRanges(partition, ranges, pageFiller(page, { bytes }));
    return { kind: "entries", entries: page.entries, isEnd, round };
  }

  async leaf({ partition, leaves }: StoreWorkOf<"leaf">): Promise<StoreOutcome> {
    const tree = this.#context.trees.treeOf(partition);
    const digests: KeyDigest[] = [];
    if (tree === undefined) return { kind: "leaf", digests };
    await this.#scanRanges(
      partition,
      rangesOfLeaves(tree, leaves),
      ({ key: { high, low }, versions }) => {
        digests.push({ token: { high, low }, digest: digestOf(versions) });
        return true;
      },
    );
    return { kind: "leaf", digests };
  }

  async hints({ target, bytes }: StoreWorkOf<"read-hints">): Promise<StoreOutcome> {
    const { hints } = this.#context;
    const range = rangeOfHints(target);
    const updateLowerBound = hints.lowerBoundUpdater(target);
    const page: Page = { entries: [], bytes: 0 };
    const isLast = await this.#scanRange(
      { ...range, gte: hints.lowerBound(target) ?? range.gte },
      pageFiller(page, { bytes, onFirst: updateLowerBound }),
    );
    return { kind: "hints", entries: page.entries, isLast };
  }

  /** Returns true if the scan reached the end of the range. */
  async #scanRange(
    range: Partial<EngineKeyRange> & { readonly gt?: Uint8Array },
    onEntry: EntryVisitor,
    { isAwaited = false }: { readonly isAwaited?: boolean | undefined } = {},
  ): Promise<boolean> {
    const scan = this.#context.engine.scan({ ...range, lowPriority: !isAwaited });
    try {
      return await this.#read(scan, { first: scanBatchMax }, onEntry);
    } finally {
      await scan.close();
    }
  }

  /** Scans small ranges with one iterator, because opening one costs more than a few reads. */
  async #scanRanges(
    partition: Partition,
    ranges: readonly EngineKeyRange[],
    onEntry: EntryVisitor,
  ): Promise<boolean> {
    const { engine, partitions } = this.#context;
    const scan = engine.scan({ ...rangeOfPartition(partition, partitions), lowPriority: true });
    try {
      for (const { gte, lt } of ranges) {
        scan.seek(gte);
        if (!(await this.#read(scan, { first: scanBatchMin, lt }, onEntry))) return false;
      }
      return true;
    } finally {
      await scan.close();
    }
  }

  async #read(
    scan: Scan,
    { first, lt }: { readonly first: number; readonly lt?: Uint8Array },
    onEntry: EntryVisitor,
  ): Promise<boolean> {
    for (let count = first; ; count = Math.min(2 * count, scanBatchMax)) {
      const pairs = await scan.nextMany(count);
      for (const pair of pairs) {
        if (lt !== undefined && compare(pair[0], lt) >= 0) return true;
        const entry = this.#decodeEntry(pair);
        // Skip tombstones below the GC watermark.
        if (!isEmpty(entry.versions) && !onEntry(entry, pair)) return false;
      }
      if (pairs.length < count) return true;
    }
  }

  #decodeEntry([engineKey, record]: Pair): Entry {
    const { decode, watermarks, partitions } = this.#context;
    const key = decodeRecordKey(engineKey);
    if (key === undefined) {
      throw new StoreError("CORRUPTION", "the store contains a malformed key");
    }
    const versions = decode(record);
    if (engineKey[0] !== kindData) return { key, versions };
    return {
      key,
      versions: applyWatermark(versions, watermarks.get(partitionOf(key, partitions))),
    };
  }
}

/** Returns a visitor that fills `page` up to its bounds. The first entry may exceed `bytes`. */
function pageFiller(
  page: Page,
  bounds: {
    readonly limit?: number;
    readonly bytes: number;
    readonly onFirst?: (engineKey: Uint8Array) => void;
  },
): EntryVisitor {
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
export function rangesOfLeaves(
  tree: MerkleTree,
  leaves: readonly number[],
): readonly EngineKeyRange[] {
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
