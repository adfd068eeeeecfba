/**
 * The blob side of salvage. An intact blob file stays in place. The tables that refer to a damaged
 * one are rewritten, and its readable values move to their new blob files.
 */
import { blobName } from "../base/file-names.ts";
import { keyBytesMax } from "../base/limits.ts";
import type { BlobReference } from "../blob/reference.ts";
import type { HasBlobFiles } from "../blob/usage.ts";
import { DescriptorCache } from "../env/descriptor-cache.ts";
import type { Disk } from "../env/disk.ts";
import { BlobChecker, referencesIn } from "./blob-checker.ts";
import { formatPreview } from "./inspect-entry.ts";

/** A value whose record in a blob file could not be read. */
export interface LostValue {
  /** The key whose value is unreadable: as text if it is valid UTF-8, otherwise as hex. */
  readonly key: { readonly text: string } | { readonly hex: string };
  /** The blob file (a file of large values) that held the unreadable value. */
  readonly file: string;
  /** The byte offset of the unreadable value in the file that held it. */
  readonly offset: number;
}

const listedValuesMax = 10_000;
const openFilesMax = 64;

export class BlobSalvage {
  lostValueCount = 0;
  /** The first `listedValuesMax` lost values. */
  readonly lostValues: LostValue[] = [];
  readonly #checker: BlobChecker;
  readonly #wrongSizeFiles = new Set<number>();
  readonly #listedFiles = new Set<number>();
  /** The regions that held lost values, by file name and offset. */
  readonly #lostRegions = new Map<string, { file: string; offset: number; bytes: number }>();

  constructor(disk: Disk, directory: string, hashSeed: number) {
    const cache = new DescriptorCache(disk, { elapsed: () => 0 }, openFilesMax);
    this.#checker = new BlobChecker(cache, directory, hashSeed);
  }

  get lostRegions() {
    return [...this.#lostRegions.values()];
  }

  /** Checks the blob files that tables list. Must precede the other calls. */
  checkFilesOf(tables: readonly HasBlobFiles[]): void {
    for (const { number, bytes } of tables.flatMap(({ blobFiles = [] }) => blobFiles)) {
      this.#listedFiles.add(number);
      if (this.fileBytes(number) !== bytes) this.#wrongSizeFiles.add(number);
    }
  }

  /** Whether a table given to `checkFilesOf` refers to the file. */
  isListed(number: number): boolean {
    return this.#listedFiles.has(number);
  }

  isDamaged(number: number): boolean {
    return this.#wrongSizeFiles.has(number) || this.#checker.checkFile(number).damage.length > 0;
  }

  fileBytes(number: number): number {
    return this.#checker.checkFile(number).bytes;
  }

  /** Whether every reference of a table file resolves to a record of an intact blob file. */
  areReferencesIntact(table: Uint8Array, number: number): boolean {
    for (const { reference } of referencesIn(table, number)) {
      if (this.isDamaged(reference.number) || this.read(reference) === undefined) return false;
    }
    return true;
  }

  /** Returns the value, or undefined if it is unreadable. */
  read(reference: BlobReference): Uint8Array | undefined {
    return this.#checker.read(reference);
  }

  reportLostValue(key: Uint8Array, { number, offset, recordBytes }: BlobReference): void {
    const file = blobName(number);
    if (this.lostValueCount++ < listedValuesMax)
      this.lostValues.push({ key: formatPreview(key, keyBytesMax), file, offset });
    // All records past the end of a truncated file form one region, with the last partial record.
    const fileBytes = this.fileBytes(number);
    const damage = this.#checker.damageAt({ number, offset: Math.min(offset, fileBytes - 1) });
    const from = damage?.offset ?? Math.min(offset, fileBytes);
    const id = `${file} ${from}`;
    const knownBytes = this.#lostRegions.get(id)?.bytes ?? damage?.bytes ?? 0;
    const bytes = Math.max(knownBytes, offset + recordBytes - from);
    this.#lostRegions.set(id, { file, offset: from, bytes });
  }

  close(): void {
    this.#checker.close();
  }
}
