/** The store's range reads. They select records by partition, hint target, Merkle leaf or token. */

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
import { ClusterError } from "../errors.ts";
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
import type { StoreContext } from "./store-context.ts";

/** Called for each scanned entry. Returns false to stop the scan. */
type EntryVisitor = (entry: Entry, pair: Pair) => boolean;

/** The size at which the visitor is expected to stop. */
interface PageSize {
  readonly bytes?: number;
  readonly limit?: number;
}

/** Entries per engine read. The batch size doubles from `scanBatchMin`, as records may be large. */
const scanBatchMax = 64;
const scanBatchMin = 2;

export class PageReader {
  readonly #context: StoreContext;

  constructor(context: StoreContext) {
    this.#context = context;
  }

  async readPartitionPage(work: StoreWorkOf<"list">): Promise<StoreOutcome> {
    const { partition, after, limit, bytes, isAwaited } = work;
    const { gte, lt } = rangeOfPartition(partition, this.#context.partitions);
    const range =
      after === undefined ? { gte, lt } : { gt: encodeRecordKey(after, selfTarget).slice(), lt };
    const page: Entry[] = [];
    const { round } = this.#context.watermarks.get(partition);
    const fill = createPageCollector(page, bytes, limit);
    const isEnd = await this.#scanRange(range, fill, { bytes, limit }, isAwaited);
    return { kind: "entries", entries: page, isEnd, round };
  }

  async readByToken({ partition, tokens, bytes }: StoreWorkOf<"by-token">): Promise<StoreOutcome> {
    const { round } = this.#context.watermarks.get(partition);
    const page: Entry[] = [];
    const ranges = tokens.map((token) => rangeOfTokens(token, token));
    const isEnd = await this.#scanRanges(partition, ranges, createPageCollector(page, bytes));
    return { kind: "entries", entries: page, isEnd, round };
  }

  async readLeafDigests({ partition, leaves }: StoreWorkOf<"leaf">): Promise<StoreOutcome> {
    const tree = this.#context.trees.treeOf(partition);
    const digests: KeyDigest[] = [];
    if (tree === undefined) return { kind: "leaf", digests };
    await this.#scanRanges(partition, rangesOfLeaves(tree, leaves), ({ key, versions }) => {
      digests.push({ token: { high: key.high, low: key.low }, digest: digestOf(versions) });
      return true;
    });
    return { kind: "leaf", digests };
  }

  async readHintPage({ target, bytes }: StoreWorkOf<"read-hints">): Promise<StoreOutcome> {
    const { hints } = this.#context;
    const range = rangeOfHints(target);
    const updateScanStartKey = hints.scanStartKeyUpdater(target);
    const page: Entry[] = [];
    const fill = createPageCollector(page, bytes);
    const gte = hints.scanStartKey(target) ?? range.gte;
    const visit: EntryVisitor = (entry, pair) => {
      if (page.length === 0) updateScanStartKey(pair[0]);
      return fill(entry, pair);
    };
    const isLast = await this.#scanRange({ ...range, gte }, visit, { bytes });
    return { kind: "hints", entries: page, isLast };
  }

  /** Calls `onEntry` for each entry in the range. Returns true if the scan reached the end. */
  async #scanRange(
    range: Partial<EngineKeyRange> & { readonly gt?: Uint8Array },
    onEntry: EntryVisitor,
    size: PageSize,
    isAwaited = false,
  ): Promise<boolean> {
    const scan = this.#context.engine.scan({ ...range, lowPriority: !isAwaited });
    try {
      return await this.#visitEntries(scan, onEntry, size);
    } finally {
      await scan.close();
    }
  }

  /**
   * Scans several ranges with one iterator, because seeking is cheaper than opening an iterator.
   */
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
        if (!(await this.#visitEntries(scan, onEntry, {}, lt))) return false;
      }
      return true;
    } finally {
      await scan.close();
    }
  }

  async #visitEntries(
    scan: Scan,
    visit: EntryVisitor,
    { bytes = Number.POSITIVE_INFINITY, limit = Number.POSITIVE_INFINITY }: PageSize,
    lt?: Uint8Array,
  ): Promise<boolean> {
    let readCount = 0;
    let readBytes = 0;
    for (let count = scanBatchMin; ; ) {
      const pairs = await scan.nextMany(count);
      for (const pair of pairs) {
        if (lt !== undefined && compare(pair[0], lt) >= 0) return true;
        readBytes += pair[0].length + pair[1].length;
        const entry = this.#decodeEntry(pair);
        // An entry is empty if it is a tombstone that GC is about to remove. Skip such entries.
        if (!isEmpty(entry.versions) && !visit(entry, pair)) return false;
      }
      if (pairs.length < count) return true;
      readCount += count;
      // Read what the page still holds, plus one entry, which shows whether the range has ended.
      // Each entry may cost a blob read. If skipped entries have used up the size, keep doubling.
      const left = Math.min(limit, Math.ceil((bytes * readCount) / readBytes)) + 1 - readCount;
      count = Math.min(2 * count, scanBatchMax, left > 0 ? left : scanBatchMax);
    }
  }

  #decodeEntry([engineKey, record]: Pair): Entry {
    const { decode, watermarks, partitions, clock } = this.#context;
    const key = decodeRecordKey(engineKey);
    if (key === undefined) {
      throw new ClusterError("CORRUPTION", "the store contains a malformed key");
    }
    const versions = decode(record);
    if (engineKey[0] !== kindData) return { key, versions };
    const watermark = watermarks.effectiveAt(partitionOf(key, partitions), clock.now());
    return { key, versions: applyWatermark(versions, watermark) };
  }
}

/** Returns a visitor that adds entries to `page` until it reaches `bytesMax` or `limit` entries. */
function createPageCollector(
  page: Entry[],
  bytesMax: number,
  limit = Number.POSITIVE_INFINITY,
): EntryVisitor {
  let bytes = 0;
  return (entry, [engineKey, record]) => {
    if (page.length >= limit) return false;
    if (page.length > 0 && bytes >= bytesMax) return false;
    page.push(entry);
    bytes += engineKey.length + record.length;
    return true;
  };
}

/** Returns the engine key ranges of the Merkle leaves, merging adjacent leaves into one range. */
export function rangesOfLeaves(tree: MerkleTree, leaves: readonly number[]): EngineKeyRange[] {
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
