/**
 * An append-only log of records in one buffer, with a hash chain for each slot of keys. It holds no
 * object for a record, so the garbage collector has nothing to copy or mark.
 */
import type { Key } from "../core/base/key.ts";

const slotCount = 1 << 14;
/** The offsets of an entry's fields. The key's bytes and the record follow the header. */
const header = { previous: 0, high: 4, low: 8, keyBytes: 12, recordBytes: 16, bytes: 20 } as const;

export class RecordLog {
  /** The offset of each slot's newest entry, or -1. */
  readonly #heads = new Int32Array(slotCount).fill(-1);
  #buffer = Buffer.alloc(0);
  #end = 0;

  get bytes(): number {
    return this.#end;
  }

  /** Keeps the buffer, which saves growing a new one. */
  clear(): void {
    this.#heads.fill(-1);
    this.#end = 0;
  }

  append({ high, low, bytes }: Key, record: Uint8Array): void {
    const at = this.#end;
    this.#end += header.bytes + bytes.length + record.length;
    if (this.#end > this.#buffer.length)
      this.#buffer = Buffer.concat([this.#buffer], Math.ceil(1.5 * this.#end));
    const buffer = this.#buffer;
    const slot = low % slotCount;
    buffer.writeInt32LE(this.#heads[slot]!, at + header.previous);
    buffer.writeUInt32LE(high, at + header.high);
    buffer.writeUInt32LE(low, at + header.low);
    buffer.writeUInt32LE(bytes.length, at + header.keyBytes);
    buffer.writeUInt32LE(record.length, at + header.recordBytes);
    buffer.set(bytes, at + header.bytes);
    buffer.set(record, at + header.bytes + bytes.length);
    this.#heads[slot] = at;
  }

  /** Yields copies of the key's records, newest first. The key's 64-bit hash identifies its bucket. */
  *recordsOf({ high, low, bytes }: Key): Generator<Uint8Array> {
    const buffer = this.#buffer;
    let at = this.#heads[low % slotCount]!;
    const read = (field: number): number => buffer.readUInt32LE(at + field);
    for (; at >= 0; at = buffer.readInt32LE(at + header.previous)) {
      if (read(header.high) !== high || read(header.low) !== low) continue;
      const start = at + header.bytes + read(header.keyBytes);
      if (buffer.subarray(at + header.bytes, start).equals(bytes))
        yield Buffer.from(buffer.subarray(start, start + read(header.recordBytes)));
    }
  }
}
