/**
 * Reads values from the blob files of one directory, with one system call for a record or a run of
 * adjacent records. A file is opened on first use. The caller must not close a file while it has a
 * read in flight.
 */
import { blobName, blobPath } from "../base/file-names.ts";
import { type Disk, type DiskFile, readFully, readFullySync } from "../env/disk.ts";
import type { ReadLatencyMonitor } from "../env/read-latency.ts";
import { corruptionError, type EngineError, fileReadError, hasCode } from "../errors.ts";
import { recordSeed, recordValue, validateRecord } from "./record.ts";
import type { BlobReference } from "./reference.ts";

interface BlobReaderOptions {
  readonly disk: Pick<Disk, "openSync">;
  readonly directory: string;
  readonly hashSeed: number;
  /** Receives the duration of each read. */
  readonly readLatency?: ReadLatencyMonitor | undefined;
}

/** Adjacent records of one file, which cover `bytes` bytes from `offset`, in any order. */
export interface RecordRun {
  readonly number: number;
  offset: number;
  bytes: number;
  readonly records: { readonly reference: BlobReference; readonly value: Uint8Array }[];
}

/** Maximum size of a run of several records. */
export const runBytesMax = 128 << 10;
/** A larger record gets its own buffer. */
const sharedReadBytesMax = 2 << 20;
/** Shared by the synchronous reads of a thread, because the page faults of new memory cost more than a read. */
let sharedReadBuffer = new Uint8Array(runBytesMax);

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
    value.set(this.borrowSync(reference));
  }

  /** Returns a view of the value, which the thread's next read may overwrite. Throws CORRUPTION or IO. */
  borrowSync(reference: BlobReference): Uint8Array {
    const { number, offset, recordBytes } = reference;
    const buffer = syncBufferFor(recordBytes);
    return this.#decode(reference, buffer, 0, this.#fillSync(number, offset, recordBytes, buffer));
  }

  /** Like `readSync`, but asynchronous. */
  read(reference: BlobReference, value: Uint8Array): Promise<void> {
    const { number, offset, recordBytes } = reference;
    return this.readRun({ number, offset, bytes: recordBytes, records: [{ reference, value }] });
  }

  /** Fills the value of each record, and verifies each checksum. Throws CORRUPTION or IO. */
  readRunSync(run: RecordRun): void {
    const buffer = syncBufferFor(run.bytes);
    this.#decodeRun(run, buffer, this.#fillSync(run.number, run.offset, run.bytes, buffer));
  }

  /** Like `readRunSync`, but asynchronous. */
  async readRun(run: RecordRun): Promise<void> {
    const { number, offset, bytes } = run;
    const buffer = new Uint8Array(bytes);
    let bytesRead: number;
    try {
      const read = () => readFully(this.open(number), buffer, bytes, offset);
      bytesRead = await (this.#options.readLatency?.timeAsyncRead(read) ?? read());
    } catch (cause) {
      throw fileReadError({ file: blobName(number), offset }, cause);
    }
    this.#decodeRun(run, buffer, bytesRead);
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

  /** Returns the number of bytes read, which is less than `length` at the end of the file. */
  #fillSync(number: number, offset: number, length: number, buffer: Uint8Array): number {
    const { readLatency } = this.#options;
    const startTime = readLatency?.beginSyncRead() ?? 0;
    try {
      return readFullySync(this.open(number), buffer, 0, length, offset);
    } catch (cause) {
      throw fileReadError({ file: blobName(number), offset }, cause);
    } finally {
      readLatency?.endSyncRead(startTime);
    }
  }

  #decodeRun(run: RecordRun, buffer: Uint8Array, end: number): void {
    for (const { reference, value } of run.records)
      value.set(this.#decode(reference, buffer, reference.offset - run.offset, end));
  }

  /** Decodes the record at `buffer[at]`. The bytes that were read end at `end`. */
  #decode(reference: BlobReference, buffer: Uint8Array, at: number, end: number): Uint8Array {
    const { number, offset, recordBytes } = reference;
    if (at + recordBytes > end) throw damageAt(reference, "unexpected end of file");
    const seed = recordSeed(this.#options.hashSeed, number, offset);
    const problem = validateRecord(buffer, at, recordBytes, seed);
    if (problem !== undefined) throw damageAt(reference, problem);
    const value = recordValue(buffer, at, reference.valueBytes);
    if (value === undefined) throw damageAt(reference, "the record does not match its reference");
    return value;
  }
}

function syncBufferFor(bytes: number): Uint8Array {
  if (bytes > sharedReadBytesMax) return new Uint8Array(bytes);
  if (bytes > sharedReadBuffer.length) sharedReadBuffer = new Uint8Array(sharedReadBytesMax);
  return sharedReadBuffer;
}

function damageAt({ number, offset }: BlobReference, problem: string): EngineError {
  return corruptionError({ file: blobName(number), offset }, problem);
}
