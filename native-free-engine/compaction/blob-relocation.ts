/**
 * Garbage collection of blob files. A compaction normally copies only references. To free a blob
 * file, compactions relocate its live values: they copy them to the blob files of their output
 * tables. The file is deleted when the last table that refers to it has been rewritten.
 */
import { BlobReader } from "../blob/reader.ts";
import type { BlobReference } from "../blob/reference.ts";
import { type BlobFileUsage, blobUsage, garbageBytes } from "../blob/usage.ts";
import { DescriptorCache } from "../env/descriptor-cache.ts";
import type { Disk } from "../env/disk.ts";
import { liveBlobFiles, totalTableBytes, type Version } from "../manifest/version.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import type { CompactionJob } from "./job.ts";

/** One compaction relocates about this many memtables of values, so that it ends within seconds. */
const memtablesPerCompaction = 8;
/** It relocates more if it would otherwise spend over a fifth of its writes on the tables. */
const relocatedBytesPerTableByte = 4;
/** Any compaction frees a file with this much garbage, if it has all references to the file. */
const abandonedGarbageFraction = 2 / 3;
/** A blob file is small below this fraction of a memtable. */
const smallFileFraction = 1 / 16;
/** Blob files that one job keeps open. */
const openFilesMax = 64;

/** Returns the blob files with more than `fraction` garbage, the largest fraction first. */
export function blobFilesWithGarbage(version: Version, fraction: number): BlobFileUsage[] {
  const fractionOf = (file: BlobFileUsage) => garbageBytes(file) / file.bytes;
  return liveBlobFiles(version)
    .filter((file) => fractionOf(file) > fraction)
    .sort((a, b) => fractionOf(b) - fractionOf(a));
}

/** Returns the tables that refer to any of `files`. All must be rewritten to free the files. */
export function tablesReferringTo(version: Version, files: readonly BlobFileUsage[]): TableInfo[] {
  const numbers = new Set(files.map(({ number }) => number));
  const refers = (table: TableInfo) => table.blobFiles?.some(({ number }) => numbers.has(number));
  return version.levels.flat().filter(refers);
}

/**
 * Returns the files to free next, and at least one. A file is deleted only when all of its live
 * values have been copied, so those must fit. If the first file does not, starts with the files that
 * have the least to copy, because they make room for the others.
 */
export function nextFilesToFree(
  files: readonly BlobFileUsage[],
  freeBytes: number,
): BlobFileUsage[] {
  const bytesMax = freeBytes / 2;
  const fits = files[0]!.referencedBytes <= bytesMax;
  const ordered = fits ? files : files.toSorted((a, b) => a.referencedBytes - b.referencedBytes);
  return firstFilesWithin(ordered, bytesMax);
}

/** Returns the first files whose live values total at most `bytesMax`, and at least one file. */
export function firstFilesWithin(
  files: readonly BlobFileUsage[],
  bytesMax: number,
): BlobFileUsage[] {
  let bytes = 0;
  return files.filter(({ referencedBytes }, i) => {
    bytes += referencedBytes;
    return i === 0 || bytes <= bytesMax;
  });
}

/**
 * Selects the blob files whose values a compaction of `inputs` relocates: those of `targets`, in
 * order, then those that it can free cheaply, then small files. Without the last, occasional large
 * values would accumulate one file per flush. Only `targets` may take more than `spareBytes`.
 */
export function selectRelocations(
  version: Version,
  inputs: readonly TableInfo[],
  targets: readonly BlobFileUsage[],
  { memtableBytes, spareBytes }: Record<"memtableBytes" | "spareBytes", number>,
): BlobFileUsage[] {
  const usage = blobUsage(inputs);
  const abandoned = blobFilesWithGarbage(version, abandonedGarbageFraction).filter(
    ({ number, referencedBytes }) => usage.get(number)?.referencedBytes === referencedBytes,
  );
  const small = [...usage.values()].filter(
    ({ bytes }) => bytes < smallFileFraction * memtableBytes,
  );
  const usageOf = (files: readonly BlobFileUsage[]): BlobFileUsage[] =>
    files.flatMap(({ number }) => usage.get(number) ?? []);
  const required = usageOf(targets);
  const files = [...new Set([...required, ...usageOf(abandoned), ...small])];
  const stepBytes = Math.max(
    memtablesPerCompaction * memtableBytes,
    relocatedBytesPerTableByte * totalTableBytes(inputs),
  );
  let bytes = 0;
  return firstFilesWithin(files, stepBytes).filter(({ referencedBytes }, i) => {
    bytes += referencedBytes;
    return i < required.length || bytes <= spareBytes;
  });
}

/** Reads the values that a compaction job relocates. */
export class RelocatedValues {
  readonly #numbers: ReadonlySet<number>;
  readonly #reader: BlobReader;
  #buffer = new Uint8Array(0);

  constructor(baseDisk: Disk, { directory, format, relocations = [] }: CompactionJob) {
    this.#numbers = new Set(relocations);
    // With a constant clock, a capacity that was reduced after EMFILE lasts until the job ends.
    const disk = new DescriptorCache(baseDisk, { elapsed: () => 0 }, openFilesMax);
    this.#reader = new BlobReader({ disk, directory, hashSeed: format.hashSeed });
  }

  includes({ number }: BlobReference): boolean {
    return this.#numbers.has(number);
  }

  /** Returns the value in a buffer that the next call overwrites. */
  read(reference: BlobReference): Uint8Array {
    const { valueBytes } = reference;
    if (valueBytes > this.#buffer.length) this.#buffer = new Uint8Array(valueBytes);
    const value = this.#buffer.subarray(0, valueBytes);
    this.#reader.readSync(reference, value);
    return value;
  }

  close(): void {
    this.#reader.closeAll();
  }
}
