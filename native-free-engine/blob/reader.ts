/**
 * Reads values from the blob files of one directory, with one system call each. A file is opened on
 * first use. The caller must not close a file while it has a read in flight.
 */
import { blobName, blobPath } from "../base/file-names.ts";
import { type Disk, type DiskFile, readFully, readFullySync } from "../env/disk.ts";
import type { ReadLatencyMonitor } from "../env/read-latency.ts";
import { corruptionError, type EngineError, fileReadError, hasCode } from "../errors.ts";
import { copyRecordValue, recordSeed, validateRecord } from "./record.ts";
import type { BlobReference } from "./reference.ts";

interface BlobReaderOptions {
  readonly disk: Pick<Disk, "openSync">;
  readonly directory: string;
  readonly hashSeed: number;
  /** Receives the duration of each read. */
  readonly readLatency?: ReadLatencyMonitor | undefined;
}

/** Shared by the synchronous reads of a thread. A larger record gets its own buffer. */
const sharedReadBuffer = new Uint8Array(128 << 10);

export class BlobReader {
  readonly #options: BlobReaderOptions;
  readonly #files = new Map<number, DiskFile>();

  constructor(options: BlobReaderOptions) {
    this.#options = options;
  }

  /** Whether a read may block the event loop now. */
  allowsSyncReads(): boolean {
    return this.#options.readLatency?.allowsSyncReads() ?? true;
  }

  /** Fills `value`, which has `reference.valueBytes` bytes. Throws CORRUPTION or IO. */
  readSync(reference: BlobReference, value: Uint8Array): void {
    const { number, offset, recordBytes } = reference;
    const { readLatency } = this.#options;
    const buffer =
      recordBytes <= sharedReadBuffer.length ? sharedReadBuffer : new Uint8Array(recordBytes);
    const startTime = readLatency?.beginSyncRead() ?? 0;
    let bytesRead: number;
    try {
      bytesRead = readFullySync(this.open(number), buffer, 0, recordBytes, offset);
    } catch (cause) {
      throw fileReadError({ file: blobName(number), offset }, cause);
    } finally {
      readLatency?.endSyncRead(startTime);
    }
    this.#decode(reference, buffer, bytesRead, value);
  }

  /** Like `readSync`, but asynchronous. */
  async read(reference: BlobReference, value: Uint8Array): Promise<void> {
    const { number, offset, recordBytes } = reference;
    const buffer = new Uint8Array(recordBytes);
    let bytesRead: number;
    try {
      const read = () => readFully(this.open(number), buffer, recordBytes, offset);
      bytesRead = await (this.#options.readLatency?.timeAsyncRead(read) ?? read());
    } catch (cause) {
      throw fileReadError({ file: blobName(number), offset }, cause);
    }
    this.#decode(reference, buffer, bytesRead, value);
  }

  /** Returns the open file. A missing file is corruption, because a table refers to it. */
  open(number: number): DiskFile {
    let file = this.#files.get(number);
    if (file !== undefined) return file;
    try {
      file = this.#options.disk.openSync(blobPath(this.#options.directory, number), "read");
    } catch (cause) {
      if (!hasCode(cause, "ENOENT"))
        throw fileReadError({ file: blobName(number), offset: 0 }, cause);
      throw corruptionError({ file: blobName(number) }, "the blob file is missing");
    }
    this.#files.set(number, file);
    return file;
  }

  close(number: number): void {
    this.#files.get(number)?.closeSync();
    this.#files.delete(number);
  }

  closeAll(): void {
    for (const number of this.#files.keys()) this.close(number);
  }

  #decode(reference: BlobReference, record: Uint8Array, length: number, value: Uint8Array): void {
    const { number, offset, recordBytes } = reference;
    if (length !== recordBytes) throw damageAt(reference, "unexpected end of file");
    const seed = recordSeed(this.#options.hashSeed, number, offset);
    const problem = validateRecord(record, 0, length, seed);
    if (problem !== undefined) throw damageAt(reference, problem);
    if (!copyRecordValue(record, 0, value))
      throw damageAt(reference, "the record does not match its reference");
  }
}

function damageAt({ number, offset }: BlobReference, problem: string): EngineError {
  return corruptionError({ file: blobName(number), offset }, problem);
}
