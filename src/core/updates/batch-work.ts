/**
 * Limits the time for which one batch of a key's updates blocks the event loop. The batch ends once it
 * has reached the limit, and its remaining updates wait for the next one.
 *
 * The core has no clock, so work is counted in bytes. Each weight is the number of bytes that can be
 * copied in the same time.
 */

const workBytesMax = 32 << 20;
/** Limits a batch to 1,024 updates, whose replies are sent in one turn. */
const updateWeight = 32 << 10;
const fieldWeight = 1 << 10;
const parsedByteWeight = 8;

export class BatchWork {
  #bytes = 0;

  get isFull(): boolean {
    return this.#bytes >= workBytesMax;
  }

  addUpdate(): void {
    this.#bytes += updateWeight;
  }

  /** Counts a copy or a serialization of a value that has this many fields or siblings. */
  addCopy(bytes: number, fieldCount = 0): void {
    this.#bytes += bytes + fieldWeight * fieldCount;
  }

  addParse(bytes: number, fieldCount = 0): void {
    this.addCopy(parsedByteWeight * bytes, fieldCount);
  }
}
