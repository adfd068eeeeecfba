/**
 * Writes the large values of one new table to a blob file, which has the table's file number. The
 * file is created with its first value.
 */

import type { Codec } from "../api.ts";
import { Spare } from "../base/spare.ts";
import { type Disk, type DiskFile, tryRemove, writeFullySync } from "../env/disk.ts";
import { compressBlob, recordHeaderBytes, recordSeed, writeRecord } from "./record.ts";
import type { BlobReference } from "./reference.ts";

export interface BlobFormat {
  /** Values of at least this size go to the blob file. */
  readonly valueBytesMin: number;
  readonly compression: Codec;
}

interface BlobWriterOptions extends BlobFormat {
  readonly disk: Disk;
  readonly path: string;
  readonly number: number;
  readonly hashSeed: number;
}

const writeBufferBytes = 256 << 10;
/** References have 32-bit offsets. Values that do not fit below this size stay in the table. */
const fileBytesMax = 2 ** 31;
/**
 * After this many values in a row did not compress, only one in this many is tried, until one
 * compresses again. The attempts would take a third of the flush time of incompressible data.
 */
const failuresBeforeSkipping = 16;

const spareBuffer = new Spare(() => Buffer.allocUnsafeSlow(writeBufferBytes));

export class BlobWriter {
  readonly #options: BlobWriterOptions;
  #file: DiskFile | undefined;
  #buffer = Buffer.alloc(0);
  #bufferEnd = 0;
  /** Bytes written to the file, excluding those still in `#buffer`. */
  #writtenBytes = 0;
  #uncompressedInARow = 0;

  constructor(options: BlobWriterOptions) {
    this.#options = options;
  }

  /** Size of the file if it were finished now. */
  get bytes(): number {
    return this.#writtenBytes + this.#bufferEnd;
  }

  /** Whether a value of this size belongs in the blob file. */
  accepts(valueBytes: number): boolean {
    return valueBytes >= this.#options.valueBytesMin && this.bytes < fileBytesMax;
  }

  /** Appends a copy of `value`. */
  add(value: Uint8Array): BlobReference {
    const { number, hashSeed, compression } = this.#options;
    const compressed = this.#compress(value);
    const stored = compressed ?? value;
    const recordBytes = recordHeaderBytes + stored.length;
    if (this.#bufferEnd + recordBytes > this.#buffer.length) {
      this.#flush();
      if (recordBytes > this.#buffer.length) {
        const isLarge = recordBytes > writeBufferBytes;
        this.#buffer = isLarge ? Buffer.allocUnsafeSlow(recordBytes) : spareBuffer.take();
      }
    }
    const offset = this.bytes;
    writeRecord(this.#buffer, this.#bufferEnd, stored, {
      codec: compressed === undefined ? "none" : compression,
      valueBytes: value.length,
      seed: recordSeed(hashSeed, number, offset),
    });
    this.#bufferEnd += recordBytes;
    return { number, offset, recordBytes, valueBytes: value.length };
  }

  /** Syncs and closes the file, if there is one. The caller must sync the directory. */
  finish(): void {
    this.#flush();
    this.#file?.syncSync();
    this.#file?.closeSync();
    if (this.#buffer.length === writeBufferBytes) spareBuffer.keep(this.#buffer);
  }

  /** Closes and deletes the file. Never throws. */
  abandon(): void {
    if (this.#file === undefined) return;
    this.#file.closeSync();
    tryRemove(this.#options.disk, this.#options.path);
  }

  #compress(value: Uint8Array): Uint8Array | undefined {
    const failures = this.#uncompressedInARow++;
    if (failures > failuresBeforeSkipping && failures % failuresBeforeSkipping !== 0)
      return undefined;
    const compressed = compressBlob(value, this.#options.compression);
    if (compressed !== undefined) this.#uncompressedInARow = 0;
    return compressed;
  }

  #flush(): void {
    if (this.#bufferEnd === 0) return;
    this.#file ??= this.#options.disk.openSync(this.#options.path, "create");
    writeFullySync(this.#file, this.#buffer, 0, this.#bufferEnd, this.#writtenBytes);
    this.#writtenBytes += this.#bufferEnd;
    this.#bufferEnd = 0;
  }
}
