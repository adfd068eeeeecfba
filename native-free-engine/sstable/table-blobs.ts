/** The blob side of a table that is being written: its own blob file, and its references. */
import { assert } from "../base/assert.ts";
import { blobPath } from "../base/file-names.ts";
import { readReference, referenceBytes, writeReference } from "../blob/reference.ts";
import type { BlobFileUsage } from "../blob/usage.ts";
import { type BlobFormat, BlobWriter } from "../blob/writer.ts";
import type { Disk } from "../env/disk.ts";

/** References share a buffer, because the block builder creates a DataView for each buffer. */
const referencesPerBuffer = 256;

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
  /** Total size of their values before compression. */
  rawBytes = 0;
  /** The buffer that holds the reference from the last `separate`. It is never overwritten. */
  references = new Uint8Array(0);
  #referencesEnd = 0;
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

  get fileBytes(): number {
    return this.#writer?.bytes ?? 0;
  }

  /** Whether `separate` takes a value of this size. */
  accepts(valueBytes: number): boolean {
    return this.#writer?.accepts(valueBytes) === true;
  }

  /** Copies a value to the table's own blob file. Returns the offset of its reference in `references`. */
  separate(bytes: Uint8Array, at: number, length: number): number {
    const value = new Uint8Array(bytes.buffer, bytes.byteOffset + at, length);
    if (this.#referencesEnd === this.references.length) {
      this.references = new Uint8Array(referencesPerBuffer * referenceBytes);
      this.#referencesEnd = 0;
    }
    const referenceAt = this.#referencesEnd;
    writeReference(this.references, referenceAt, this.#writer!.add(value));
    this.#referencesEnd += referenceBytes;
    return referenceAt;
  }

  /** Counts the encoded reference at `bytes[at]`. */
  count(bytes: Uint8Array, at: number): void {
    const { number, recordBytes, valueBytes } = readReference(bytes, at);
    const before = this.#referencedBytesByFile.get(number) ?? 0;
    this.#referencedBytesByFile.set(number, before + recordBytes);
    this.referencedBytes += recordBytes;
    this.rawBytes += valueBytes;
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
