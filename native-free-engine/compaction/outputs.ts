/** Writes the output tables of a flush or compaction, and decides where each table ends. */

import { compareBytes } from "../base/bytes.ts";
import { pathIn, tablePath } from "../base/file-names.ts";
import { type BlobFileUsage, blobUsage } from "../blob/usage.ts";
import { type Disk, tryRemove } from "../env/disk.ts";
import type { BuiltTable } from "../sstable/metadata.ts";
import { writtenFileNames } from "../sstable/table-info.ts";
import { TableWriter } from "../sstable/writer.ts";
import type { Job } from "./job.ts";

interface OutputOptions {
  /** File numbers for the tables. Once all are used, the last table takes the remaining entries. */
  readonly numbers: readonly number[];
  /** Size in `mergeBytes` at which a table is full. */
  readonly tableBytes: number;
  /** Range of the sequence numbers that the entries had when they were first written. */
  readonly sequences: { readonly min: number; readonly max: number };
}

export class JobOutputs {
  readonly #disk: Disk;
  readonly #job: Job;
  readonly #options: OutputOptions;
  readonly #inputBlobFiles: ReadonlyMap<number, BlobFileUsage>;
  readonly #blobFileBytes: number;
  readonly #finishedTables: BuiltTable[] = [];
  #writer: TableWriter | undefined;
  #finishedBlockCount = 0;
  #splitKeyIndex = 0;
  #nextSplitKey: Uint8Array | undefined;

  constructor(disk: Disk, job: Job, options: OutputOptions) {
    this.#disk = disk;
    this.#job = job;
    this.#options = options;
    this.#inputBlobFiles = blobUsage(job.kind === "flush" ? [] : job.runs.flat());
    this.#blobFileBytes = job.blobFileBytes ?? Number.POSITIVE_INFINITY;
    this.#nextSplitKey = job.splitKeys?.[0];
  }

  get blockCount(): number {
    return this.#finishedBlockCount + (this.#writer?.blockCount ?? 0);
  }

  /**
   * Returns the writer for all versions of a key. Keys must ascend. Starts a new table if the key
   * is past a split key or the current table or its blob file is full.
   */
  writerFor(key: Uint8Array, at: number, length: number): TableWriter {
    const isPastSplitKey = this.#passSplitKeys(key, at, length);
    const writer = this.#writer;
    if (writer === undefined) return this.#startTable();
    const { numbers, tableBytes } = this.#options;
    const isFull =
      writer.estimatedMergeBytes >= tableBytes || writer.blobFileBytes >= this.#blobFileBytes;
    if (!isPastSplitKey && !isFull) return writer;
    if (this.#finishedTables.length + 1 === numbers.length) return writer;
    this.#finishTable();
    return this.#startTable();
  }

  finish(): readonly BuiltTable[] {
    this.#finishTable();
    return this.#finishedTables;
  }

  /** Deletes the output files. Never throws. */
  abandon(): void {
    this.#writer?.abandon();
    for (const name of this.#finishedTables.flatMap(({ info }) => writtenFileNames(info))) {
      tryRemove(this.#disk, pathIn(this.#job.directory, name));
    }
  }

  /** Skips the split keys up to and including `key`. Returns whether there were any. */
  #passSplitKeys(key: Uint8Array, at: number, length: number): boolean {
    const first = this.#nextSplitKey;
    let next = first;
    while (next !== undefined && compareBytes(next, 0, next.length, key, at, length) <= 0) {
      next = this.#job.splitKeys![++this.#splitKeyIndex];
      this.#nextSplitKey = next;
    }
    return next !== first;
  }

  #startTable(): TableWriter {
    const { directory, format } = this.#job;
    const number = this.#options.numbers[this.#finishedTables.length]!;
    const path = tablePath(directory, number);
    const blobFileBytes = (file: number) => this.#inputBlobFiles.get(file)?.bytes;
    this.#writer = new TableWriter({ disk: this.#disk, path, number, format, blobFileBytes });
    return this.#writer;
  }

  #finishTable(): void {
    if (this.#writer === undefined) return;
    this.#finishedTables.push(this.#writer.finish(this.#options.sequences));
    this.#finishedBlockCount += this.#writer.blockCount;
    this.#writer = undefined;
  }
}
