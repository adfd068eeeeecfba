/** The blob side of a table that is being written: its own blob file, and its references. */
import { assert } from "../base/assert.ts";
import { blobPath } from "../base/file-names.ts";
import { readReference, referenceBytes, writeReference } from "../blob/reference.ts";
import type { BlobFileUsage } from "../blob/usage.ts";
import { type BlobFormat, BlobWriter } from "../blob/writer.ts";
import type { Disk } from "../env/disk.ts";

export interface TableBlobsOptions {
  readonly disk: Disk;
  readonly path: string;
  readonly number: number;
  readonly format: { readonly hashSeed: number; readonly blobs?: BlobFormat | undefined };
  /** Returns the size of an existing blob file. Needed to add references to such files. */
  readonly blobFileBytes?: (number: number) => number | undefined;
}

export class TableBlobs {
  /** Size of the smallest value that `accepts` may accept. */
  readonly valueBytesMin: number;
  /** Total size of the records that the table refers to. */
  referencedBytes = 0;
  readonly #options: TableBlobsOptions;
  readonly #writer: BlobWriter | undefined;
  readonly #referencedBytesByFile = new Map<number, number>();

  constructor(options: TableBlobsOptions) {
    const { disk, number, format } = options;
    const path = blobPath(options.path.slice(0, options.path.lastIndexOf("/")), number);
    this.#options = options;
    this.#writer =
      format.blobs &&
      new BlobWriter({ disk, path, number, hashSeed: format.hashSeed, ...format.blobs });
    this.valueBytesMin = format.blobs?.valueBytesMin ?? 2 ** 30;
  }

  /** Whether `separate` takes a value of this size. */
  accepts(valueBytes: number): boolean {
    return this.#writer?.accepts(valueBytes) === true;
  }

  /** Copies a value to the table's own blob file, and returns the encoded reference. */
  separate(bytes: Uint8Array, at: number, length: number): Uint8Array {
    const value = new Uint8Array(bytes.buffer, bytes.byteOffset + at, length);
    const encoded = new Uint8Array(referenceBytes);
    writeReference(encoded, 0, this.#writer!.add(value));
    return encoded;
  }

  /** Counts the encoded reference at `bytes[at]`. */
  count(bytes: Uint8Array, at: number): void {
    const { number, recordBytes } = readReference(bytes, at);
    const before = this.#referencedBytesByFile.get(number) ?? 0;
    this.#referencedBytesByFile.set(number, before + recordBytes);
    this.referencedBytes += recordBytes;
  }

  /** Syncs and closes the table's own blob file. Returns the usage of all files, by number. */
  finish(): BlobFileUsage[] {
    const writer = this.#writer;
    writer?.finish();
    const files = [...this.#referencedBytesByFile].map(([number, referencedBytes]) => {
      const isOwn = writer !== undefined && number === this.#options.number;
      const bytes = isOwn ? writer.bytes : this.#options.blobFileBytes?.(number);
      assert(bytes !== undefined, "the size of each referenced blob file must be known");
      return { number, bytes, referencedBytes };
    });
    return files.sort((a, b) => a.number - b.number);
  }

  /** Deletes the table's own blob file. Never throws. */
  abandon(): void {
    this.#writer?.abandon();
  }
}
