/**
 * Reads and merges the input runs of a compaction. Subcompaction boundaries are derived from the
 * input tables' indexes, so every job computes the same boundaries independently.
 */
import { assert } from "../base/assert.ts";
import { commonPrefixLength, keyHeadBytes } from "../base/bytes.ts";
import { tablePath } from "../base/file-names.ts";
import { Spare } from "../base/spare.ts";
import type { Disk } from "../env/disk.ts";
import { overlaps, totalTableBytes } from "../manifest/version.ts";
import { ReadBufferPool } from "../sstable/block-body.ts";
import { BlockCache } from "../sstable/block-cache.ts";
import { BlockColumns, type KeySpan } from "../sstable/block-columns.ts";
import type { BlockStream, BlockStreamOptions } from "../sstable/block-stream.ts";
import { passThroughBlockBytesMax } from "../sstable/packed-block.ts";
import { Table } from "../sstable/table.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import type { CompactionJob } from "./job.ts";

const spareBuffers = new Spare(() => new ReadBufferPool());

export class CompactionInputs {
  readonly buffers = spareBuffers.take();
  readonly #disk: Disk;
  readonly #job: CompactionJob;
  readonly #disabledBlockCache = new BlockCache(0);
  #runs: readonly InputRun[] = [];

  constructor(disk: Disk, job: CompactionJob) {
    this.#disk = disk;
    this.#job = job;
  }

  /** Opens the first table of each run. Call `close` even if this throws. */
  startMerge(): LoserTreeMerge {
    const { runs } = this.#job;
    const skip = commonPrefixLength(runs.flat().flatMap((info) => [info.smallest, info.largest]));
    const options: RunOptions = {
      openTable: (info) => this.#openTable(info),
      buffers: this.buffers,
      skip,
      keyRange: this.#keyRange(),
      keepsValuesCompressed: this.#canCopyCompressedValues(),
    };
    this.#runs = runs.map((run) => new InputRun(run, options));
    return new LoserTreeMerge(this.#runs, skip);
  }

  /** Call once, when no output refers to the values that were read. */
  close(): void {
    for (const run of this.#runs) run.close();
    this.buffers.recycleRetired();
    spareBuffers.keep(this.buffers);
  }

  /**
   * Whether compressed values can be copied to the output without decompression. False while
   * snapshots exist, because snapshots retain several versions of a key. Those versions share one
   * block, which could exceed the 64 KiB limit on a block's decompressed size.
   */
  #canCopyCompressedValues(): boolean {
    const { format, snapshots } = this.#job;
    const { compression, blockBytes } = format;
    const isSmall = blockBytes <= passThroughBlockBytesMax;
    return compression === "values" && isSmall && snapshots.length === 0;
  }

  #keyRange(): KeySpan {
    const { index, count } = this.#job.part ?? { index: 0, count: 1 };
    return {
      low: index === 0 ? undefined : this.#keyAtFraction(index / count),
      high: index === count - 1 ? undefined : this.#keyAtFraction((index + 1) / count),
    };
  }

  /** Returns the key at about `fraction` (0 to 1) of the way through the largest input run. */
  #keyAtFraction(fraction: number): Uint8Array {
    const largest = this.#job.runs.reduce((a, b) =>
      totalTableBytes(b) > totalTableBytes(a) ? b : a,
    );
    let bytes = fraction * totalTableBytes(largest);
    const info = largest.find((table) => {
      if (bytes < table.bytes) return true;
      bytes -= table.bytes;
      return false;
    })!;
    const table = this.#openTable(info);
    try {
      return table.keyAtFraction(bytes / info.bytes);
    } finally {
      table.release();
    }
  }

  #openTable(info: TableInfo): Table {
    const { directory, format } = this.#job;
    const path = tablePath(directory, info.number);
    const { hashSeed } = format;
    return Table.open({ disk: this.#disk, path, info, hashSeed, cache: this.#disabledBlockCache });
  }
}

interface RunOptions extends BlockStreamOptions {
  readonly openTable: (info: TableInfo) => Table;
  /** Length of the prefix common to all input keys. */
  readonly skip: number;
}

/** Reads a sorted run. Opens one table at a time, because a run may have hundreds. */
class InputRun implements MergeSource {
  readonly columns = new BlockColumns();
  readonly #tables: readonly TableInfo[];
  readonly #options: RunOptions;
  #nextTableIndex = 0;
  #blockStream: BlockStream | undefined;

  constructor(tables: readonly TableInfo[], options: RunOptions) {
    const { low, high } = options.keyRange;
    this.#tables = tables.filter((table) => overlaps(table, { smallest: low, largest: high }));
    this.#options = options;
  }

  nextBlock(): boolean {
    const { openTable, skip } = this.#options;
    while (this.#blockStream?.read(this.columns, skip) !== true) {
      this.close();
      const info = this.#tables[this.#nextTableIndex++];
      if (info === undefined) return false;
      const table = openTable(info);
      this.#blockStream = table.streamBlocks(this.#options);
      table.release();
    }
    return true;
  }

  close(): void {
    this.#blockStream?.close();
    this.#blockStream = undefined;
  }
}

export interface MergeSource {
  /** The current block. It has at least one entry to merge. */
  readonly columns: BlockColumns;
  /** Advances to the next block. Returns false at the end. */
  nextBlock(): boolean;
}

/** Sort key for a merge input that has no entries left. It sorts after every real key. */
const exhaustedSortKey = Number.POSITIVE_INFINITY;

/**
 * Merges k sources with a loser tree (Knuth, volume 3, 5.4.1). Returns entries in key order, with
 * the newest version of a key first. Nodes 1 to k - 1 are inner nodes, and source i is node k + i.
 * For speed, the merge compares the six bytes after the keys' common prefix as one number, and
 * compares full keys only on a tie.
 */
export class LoserTreeMerge {
  /** The decoded block that holds the current entry. `entryIndex` is the position in the block. */
  columns: BlockColumns;
  entryIndex = 0;
  isAtEnd = false;
  readonly #sources: readonly MergeSource[];
  /** For each source, six bytes of the next key, packed into a number for fast comparison. */
  readonly #keyHeads: Float64Array;
  readonly #entryIndexes: Int32Array;
  /** Per inner tree node (the root is 1): the source that lost the comparison at that node. */
  readonly #losers: Int32Array;
  /** Number of leading bytes that a full key comparison skips, because they are known to match. */
  readonly #equalPrefixBytes: number;
  #winningSource = 0;

  /** `sources` are ordered newest first. `skip` is the length of the prefix that all keys share. */
  constructor(sources: readonly MergeSource[], skip: number) {
    assert(sources.length > 0, "merge must have at least one source");
    this.#sources = sources;
    this.#keyHeads = new Float64Array(sources.length);
    this.#entryIndexes = new Int32Array(sources.length);
    this.#losers = new Int32Array(sources.length);
    this.#equalPrefixBytes = skip + keyHeadBytes;
    this.columns = sources[0]!.columns;
    for (let source = 0; source < sources.length; source++) this.#loadNextBlock(source);
    this.#setWinner(this.#buildTree(1));
  }

  next(): void {
    const entryIndex = this.entryIndex + 1;
    let winner = this.#winningSource;
    if (entryIndex < this.columns.to) {
      this.#entryIndexes[winner] = entryIndex;
      this.#keyHeads[winner] = this.columns.keyHeads[entryIndex]!;
    } else {
      this.#loadNextBlock(winner);
    }
    const losers = this.#losers;
    for (let node = (winner + losers.length) >>> 1; node > 0; node >>>= 1) {
      const other = losers[node]!;
      if (!this.#isBefore(other, winner)) continue;
      losers[node] = winner;
      winner = other;
    }
    this.#setWinner(winner);
  }

  #loadNextBlock(source: number): void {
    const from = this.#sources[source]!;
    const hasBlock = from.nextBlock();
    const entryIndex = from.columns.from;
    this.#entryIndexes[source] = entryIndex;
    this.#keyHeads[source] = hasBlock ? from.columns.keyHeads[entryIndex]! : exhaustedSortKey;
  }

  #setWinner(winner: number): void {
    this.#winningSource = winner;
    this.entryIndex = this.#entryIndexes[winner]!;
    this.columns = this.#sources[winner]!.columns;
    this.isAtEnd = this.#keyHeads[winner] === exhaustedSortKey;
  }

  /** Builds the subtree at `node` and returns its winning source. */
  #buildTree(node: number): number {
    const count = this.#losers.length;
    if (node >= count) return node - count;
    const left = this.#buildTree(2 * node);
    const right = this.#buildTree(2 * node + 1);
    const isLeft = this.#isBefore(left, right);
    this.#losers[node] = isLeft ? right : left;
    return isLeft ? left : right;
  }

  #isBefore(a: number, b: number): boolean {
    const difference = this.#keyHeads[a]! - this.#keyHeads[b]!;
    if (difference !== 0) return difference < 0;
    const order = this.#compare(a, b);
    return order === 0 ? a < b : order < 0;
  }

  /** Compares the full keys of sources `a` and `b`, after their six-byte sort keys have tied. */
  #compare(a: number, b: number): number {
    const { columns } = this.#sources[a]!;
    const other = this.#sources[b]!.columns;
    const indexes = this.#entryIndexes;
    return columns.compare(indexes[a]!, other, indexes[b]!, this.#equalPrefixBytes);
  }
}
