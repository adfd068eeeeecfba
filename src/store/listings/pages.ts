/** The store's range reads. They select records by partition, hint target, Merkle leaf or token. */

import { compare, successorKey } from "../../../native-free-engine/base/bytes.ts";
import type { ScanOptions } from "../../../native-free-engine/index.ts";
import { DigestPage, isBefore } from "../../core/anti-entropy/digest-page.ts";
import type { MerkleTree } from "../../core/anti-entropy/merkle.ts";
import type { StoreOutcome, StoreWorkOf } from "../../core/events.ts";
import { ClusterError } from "../../errors.ts";
import { type Hash, zeroHash } from "../../model/base/ids.ts";
import { type Key, partitionOf } from "../../model/base/key.ts";
import { digestOf } from "../../model/versions/digest.ts";
import { applyWatermark } from "../../model/versions/gc-watermark.ts";
import { type Entry, isEmpty, type Versions } from "../../model/versions/versions.ts";
import {
  decodeRecordKey,
  type EngineKeyRange,
  encodeRecordKey,
  kindData,
  rangeOfHints,
  rangeOfPartition,
  rangeOfTokens,
  selfTarget,
} from "../encoding/keyspace.ts";
import { holdsHeader } from "../encoding/record.ts";
import { findRecord } from "../engine/read-record.ts";
import { scanBatches } from "../engine/scan-batches.ts";
import type { StoreContext } from "../store-context.ts";

type ScanRange = Pick<ScanOptions, "gt" | "gte" | "lt" | "snapshot" | "lowPriority">;

const scanBatchMax = 64;

/** Collects entries until it has `limit` of them, or at least one and `bytesMax` bytes. */
class Page {
  readonly entries: Entry[] = [];
  firstEngineKey: Uint8Array | undefined;
  bytesLeft: number;
  entriesLeft: number;

  constructor(bytesMax: number, limit = Number.POSITIVE_INFINITY) {
    this.bytesLeft = Math.max(1, bytesMax);
    this.entriesLeft = limit;
  }

  get isFull(): boolean {
    return this.bytesLeft <= 0 || this.entriesLeft <= 0;
  }

  add(entry: Entry, engineKey: Uint8Array, record: Uint8Array): void {
    this.firstEngineKey ??= engineKey;
    this.entries.push(entry);
    this.bytesLeft -= engineKey.length + record.length;
    this.entriesLeft -= 1;
  }
}

export class PageReader {
  readonly #context: StoreContext;

  constructor(context: StoreContext) {
    this.#context = context;
  }

  async readPartitionPage(work: StoreWorkOf<"list">): Promise<StoreOutcome> {
    const { partition, after, limit, bytes, isAwaited } = work;
    this.#context.index.checkTokenEntries();
    const { gte, lt } = rangeOfPartition(partition, this.#context.partitions);
    const range =
      after === undefined ? { gte, lt } : { gt: encodeRecordKey(after, selfTarget).slice(), lt };
    const page = new Page(bytes, limit);
    const { round } = this.#context.watermarks.get(partition);
    const isEnd = await this.#fill(page, { ...range, lowPriority: !isAwaited });
    const { gcStats, trees } = this.#context;
    const { keyCount } = gcStats.get(partition);
    const hasCount = work.wantsKeyCount === true && trees.isComplete(partition);
    return { kind: "entries", entries: page.entries, isEnd, round, ...(hasCount && { keyCount }) };
  }

  async readByToken({ partition, tokens, bytes }: StoreWorkOf<"by-token">): Promise<StoreOutcome> {
    this.#context.index.checkTokenEntries();
    const { round } = this.#context.watermarks.get(partition);
    const page = new Page(bytes);
    const ranges = tokens
      .filter((token) => partitionOf(token, this.#context.partitions) === partition)
      .map((token) => rangeOfTokens(token, token));
    const isEnd = await this.#readRanges(ranges, (range) => this.#fill(page, range));
    return { kind: "entries", entries: page.entries, isEnd, round };
  }

  async readLeafDigests(work: StoreWorkOf<"leaf">): Promise<StoreOutcome> {
    const { engine, trees, index, decodeMetadata } = this.#context;
    index.checkTokenEntries();
    const tree = trees.treeOf(work.partition);
    if (tree === undefined) return { kind: "leaf", digests: [] };
    const page = new DigestPage(work.page);
    await this.#readRanges(rangesOfLeaves(tree, work.leaves, work.page?.from), async (range) => {
      for await (const pairs of scanBatches(engine.scan(range), scanBatchMax)) {
        for (const [engineKey, entry] of pairs) {
          const key = decodeKeyOrThrow(engineKey);
          const versions = this.#applyWatermark(key, decodeMetadata(entry));
          if (!isEmpty(versions) && !page.add(key, digestOf(versions))) return false;
        }
      }
      return true;
    });
    return { kind: "leaf", digests: page.digests, next: page.next };
  }

  async readHintPage(work: StoreWorkOf<"read-hints">): Promise<StoreOutcome> {
    const { target, after, bytes, limit, skipped = [] } = work;
    const { hints } = this.#context;
    const range = rangeOfHints(target);
    const updateScanStartKey = hints.scanStartKeyUpdater(target);
    const page = new Page(bytes, limit);
    let gte =
      after === undefined
        ? (hints.scanStartKey(target) ?? range.gte)
        : successorKey(encodeRecordKey(after, target));
    // A skipped hint can have 16 MiB, so scan only the ranges around it.
    const skippedKeys = skipped.map((key) => encodeRecordKey(key, target).slice()).sort(compare);
    let isLast = true;
    for (const lt of [...skippedKeys, range.lt]) {
      if (compare(lt, gte) < 0) continue;
      isLast = await this.#fill(page, { gte, lt, lowPriority: true });
      if (!isLast) break;
      gte = successorKey(lt);
    }
    const { firstEngineKey: first } = page;
    if (after === undefined && first !== undefined)
      updateScanStartKey(skippedKeys.find((key) => compare(key, first) < 0) ?? first);
    return { kind: "hints", entries: page.entries, isLast };
  }

  /**
   * Calls `read` for each range until it returns false. Each range gets its own scan, so that no
   * record past its end is read. With one snapshot, the memtable is sorted only once.
   */
  async #readRanges(
    ranges: readonly EngineKeyRange[],
    read: (range: ScanRange) => Promise<boolean>,
  ): Promise<boolean> {
    const snapshot = this.#context.engine.snapshot();
    try {
      for (const range of ranges)
        if (!(await read({ ...range, snapshot, lowPriority: true }))) return false;
      return true;
    } finally {
      await snapshot.close();
    }
  }

  /** Adds the entries of the range to the page. Returns true if none is left over. */
  async #fill(page: Page, range: ScanRange): Promise<boolean> {
    const { engine, decode } = this.#context;
    const scan = engine.scan(range);
    let last: Uint8Array | undefined;
    try {
      while (!page.isFull) {
        const pairs = await scan.nextMany(Math.min(scanBatchMax, page.entriesLeft), page.bytesLeft);
        if (pairs.length === 0) return true;
        for (const [engineKey, entry] of pairs) {
          if (page.isFull) return false;
          const key = decodeKeyOrThrow(engineKey);
          let record = holdsHeader(entry) ? findRecord(engine, key) : entry;
          if (record instanceof Promise) record = await record;
          // A write has removed the record since the scan began.
          if (record === undefined) continue;
          const stored = decode(record);
          const versions = engineKey[0] === kindData ? this.#applyWatermark(key, stored) : stored;
          // An entry is empty if it is a tombstone that GC is about to remove. Skip such entries.
          if (!isEmpty(versions)) page.add({ key, versions }, engineKey, record);
        }
        last = pairs.at(-1)![0];
      }
    } finally {
      await scan.close();
    }
    // Look for another key without reading its record, which may be large.
    const start = last === undefined ? {} : { gte: successorKey(last) };
    const rest = engine.scan({ ...range, ...start, values: false });
    return (await rest.nextMany(1).finally(() => rest.close())).length === 0;
  }

  #applyWatermark(key: Key, versions: Versions): Versions {
    const { watermarks, partitions, clock } = this.#context;
    return applyWatermark(
      versions,
      watermarks.effectiveAt(partitionOf(key, partitions), clock.now()),
    );
  }
}

export function decodeKeyOrThrow(engineKey: Uint8Array): Key {
  const key = decodeRecordKey(engineKey);
  if (key !== undefined) return key;
  throw new ClusterError("CORRUPTION", "the store contains a malformed key");
}

/** Returns the engine key ranges of the Merkle leaves, from the token `from` on. Adjacent leaves share a range. */
export function rangesOfLeaves(
  tree: MerkleTree,
  leaves: readonly number[],
  from: Hash = zeroHash,
): EngineKeyRange[] {
  const ranges: { first: Hash; last: Hash }[] = [];
  let previous = Number.NaN;
  for (const leaf of [...new Set(leaves)].sort((a, b) => a - b)) {
    const { first, last } = tree.rangeOf(leaf);
    if (isBefore(last, from)) continue;
    const open = ranges.at(-1);
    if (open !== undefined && leaf === previous + 1) open.last = last;
    else ranges.push({ first: isBefore(first, from) ? from : first, last });
    previous = leaf;
  }
  return ranges.map(({ first, last }) => rangeOfTokens(first, last));
}
