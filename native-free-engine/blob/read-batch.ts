/**
 * Collects the blob references of a scan, and reads adjacent records of a file in one call. A flush
 * writes records in key order, so a scan meets those of each file in ascending or descending order,
 * even if several files interleave. Only requested records are read.
 */

import type { Clock } from "../env/clock.ts";
import { retryWhileBusy } from "../env/retries.ts";
import { isBusyError } from "../errors.ts";
import { type BlobReader, type RecordRun, runBytesMax } from "./reader.ts";
import type { BlobReference } from "./reference.ts";

export class BlobReadBatch {
  readonly #reader: BlobReader;
  readonly #clock: Clock;
  readonly #runs: RecordRun[] = [];
  readonly #lastRunByFile = new Map<number, RecordRun>();

  constructor(reader: BlobReader, clock: Clock) {
    this.#clock = clock;
    this.#reader = reader;
  }

  /** `value` is filled by `read`. */
  add(reference: BlobReference, value: Uint8Array): void {
    const { number, offset, recordBytes } = reference;
    let run = this.#lastRunByFile.get(number);
    if (run === undefined || !canExtend(run, reference)) {
      run = { number, offset, bytes: 0, records: [] };
      this.#runs.push(run);
      this.#lastRunByFile.set(number, run);
    }
    run.offset = Math.min(run.offset, offset);
    run.bytes += recordBytes;
    run.records.push({ reference, value });
  }

  /**
   * Fills every value. On a slow disk it returns a promise, which settles only when no read is in
   * flight, so that the caller may then release the files.
   */
  read(): Promise<void> | undefined {
    const reads: Promise<void>[] = [];
    // A synchronous read may find the disk slow. All later runs are then read asynchronously.
    for (const run of this.#runs) {
      if (reads.length > 0 || !this.#tryReadSync(run)) reads.push(this.#readAsync(run));
    }
    return reads.length === 0 ? undefined : waitForAll(reads);
  }

  /** Returns false if the disk is slow or the file is busy. */
  #tryReadSync(run: RecordRun): boolean {
    if (!this.#reader.allowsSyncReads()) return false;
    try {
      this.#reader.readRunSync(run);
      return true;
    } catch (error) {
      if (isBusyError(error)) return false;
      throw error;
    }
  }

  #readAsync(run: RecordRun): Promise<void> {
    return retryWhileBusy(this.#clock, () => this.#reader.readRun(run));
  }
}

function canExtend(run: RecordRun, { offset, recordBytes }: BlobReference): boolean {
  const isAdjacent = offset === run.offset + run.bytes || offset + recordBytes === run.offset;
  return isAdjacent && run.bytes + recordBytes <= runBytesMax;
}

async function waitForAll(reads: readonly Promise<void>[]): Promise<void> {
  for (const result of await Promise.allSettled(reads))
    if (result.status === "rejected") throw result.reason;
}
