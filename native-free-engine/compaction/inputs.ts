/**
 * What a compaction reads: sorted runs of tables, each as a source of decoded blocks. Where the job
 * merges only a part of the keys, the cuts are taken from an index of the inputs, so that all jobs
 * that share a compaction find the same ones without being told.
 */
import { sharedPrefixBytes } from "../base/bytes.ts";
import { pathIn, tableName } from "../base/file-names.ts";
import type { Disk } from "../env/disk.ts";
import { bytesOf, overlaps } from "../manifest/version.ts";
import { BlockCache } from "../sstable/block-cache.ts";
import { BlockColumns, type KeySpan } from "../sstable/block-columns.ts";
import type { BlockStream } from "../sstable/block-stream.ts";
import { keepingBlockBytesMax } from "../sstable/packed-block.ts";
import { RunBuffers } from "../sstable/run-buffers.ts";
import { Table } from "../sstable/table.ts";
import type { TableMeta } from "../sstable/table-info.ts";
import type { CompactionJob } from "./job.ts";
import { Merge, type MergeSource } from "./merge.ts";

export class Inputs {
  readonly buffers = new RunBuffers();
  readonly #disk: Disk;
  readonly #job: CompactionJob;
  readonly #cache = new BlockCache(0);
  #runs: readonly InputRun[] = [];

  constructor(disk: Disk, job: CompactionJob) {
    this.#disk = disk;
    this.#job = job;
  }

  /** Opens the first tables; call `close` also when this throws. */
  start(): Merge {
    const { runs } = this.#job;
    const skip = sharedByAll(runs.flat());
    const span = this.#span();
    const options: RunOptions = {
      open: (meta) => this.#open(meta),
      buffers: this.buffers,
      skip,
      span,
      keepsPacked: this.#keepsPacked(),
    };
    this.#runs = runs.map((run) => new InputRun(run, options));
    return new Merge(this.#runs, skip);
  }

  close(): void {
    for (const run of this.#runs) run.close();
  }

  /** Not where a key may have many versions: those of one block could outgrow all when unpacked. */
  #keepsPacked(): boolean {
    const { shape, snapshots } = this.#job;
    const { compression, blockBytes } = shape;
    const isSmall = blockBytes <= keepingBlockBytesMax;
    return compression === "values" && isSmall && snapshots.length === 0;
  }

  #span(): KeySpan {
    const { index, count } = this.#job.part ?? { index: 0, count: 1 };
    return {
      low: index === 0 ? undefined : this.#keyAt(index / count),
      high: index === count - 1 ? undefined : this.#keyAt((index + 1) / count),
    };
  }

  /** A key below which about that share of the largest run stands. */
  #keyAt(share: number): Uint8Array {
    const largest = this.#job.runs.reduce((a, b) => (bytesOf(b) > bytesOf(a) ? b : a));
    let bytes = share * bytesOf(largest);
    const meta = largest.find((table) => {
      if (bytes < table.bytes) return true;
      bytes -= table.bytes;
      return false;
    })!;
    const table = this.#open(meta);
    try {
      return table.keyAt(bytes / meta.bytes);
    } finally {
      table.release();
    }
  }

  #open(meta: TableMeta): Table {
    const { directory, shape } = this.#job;
    const path = pathIn(directory, tableName(meta.number));
    const { hashSeed } = shape;
    return Table.open({ disk: this.#disk, path, meta, hashSeed, cache: this.#cache });
  }
}

interface RunOptions {
  readonly open: (meta: TableMeta) => Table;
  readonly buffers: RunBuffers;
  /** Leading bytes that all keys of the compaction share. */
  readonly skip: number;
  readonly span: KeySpan;
  readonly keepsPacked: boolean;
}

/** One run. One of its tables is open at a time, because it may have hundreds. */
class InputRun implements MergeSource {
  readonly columns = new BlockColumns();
  readonly #tables: readonly TableMeta[];
  readonly #options: RunOptions;
  #next = 0;
  #blocks: BlockStream | undefined;

  constructor(tables: readonly TableMeta[], options: RunOptions) {
    const { low, high } = options.span;
    this.#tables = tables.filter((table) => overlaps(table, { smallest: low, largest: high }));
    this.#options = options;
  }

  nextBlock(): boolean {
    const { open, skip } = this.#options;
    while (this.#blocks?.read(this.columns, skip) !== true) {
      this.close();
      const meta = this.#tables[this.#next++];
      if (meta === undefined) return false;
      const table = open(meta);
      this.#blocks = table.blocks(this.#options);
      table.release();
    }
    return true;
  }

  close(): void {
    this.#blocks?.close();
    this.#blocks = undefined;
  }
}

/** The bytes with which every key of the inputs begins. */
function sharedByAll(tables: readonly TableMeta[]): number {
  const first = tables[0]!.smallest;
  let shared = first.length;
  for (const { smallest, largest } of tables) {
    shared = sharedPrefixBytes(first, 0, shared, smallest, 0, smallest.length);
    shared = sharedPrefixBytes(first, 0, shared, largest, 0, largest.length);
  }
  return shared;
}
