/**
 * Reads and writes the primitive fields of stored records. After its first error, the reader
 * returns zeros and `finish` reports the error, so decoders need no check per field.
 */
import { assert } from "../../native-free-engine/base/assert.ts";
import { readU32, writeU32, writeVarint } from "../../native-free-engine/base/bytes.ts";

const nothing = new Uint8Array(0);

export class RecordReader {
  #bytes: Uint8Array = nothing;
  #at = 0;
  #problem: string | undefined;
  #goesOn = false;

  start(bytes: Uint8Array): void {
    this.#bytes = bytes;
    this.#at = 0;
    this.#problem = undefined;
  }

  get left(): number {
    return this.#bytes.length - this.#at;
  }

  /** Releases the input and returns the first decoding error, if any. */
  finish(): string | undefined {
    if (this.left > 0) this.fail(`${this.left} trailing bytes`);
    this.#bytes = nothing;
    return this.#problem;
  }

  /** Keeps only the first error. */
  fail(what: string): void {
    this.#problem ??= `a record with ${what}, at byte ${this.#at}`;
    this.#at = this.#bytes.length;
  }

  byte(): number {
    if (this.left < 1) return this.#short();
    return this.#bytes[this.#at++]!;
  }

  word(): number {
    if (this.left < 4) return this.#short();
    this.#at += 4;
    return readU32(this.#bytes, this.#at - 4);
  }

  number(): number {
    // Decode two 28-bit halves. A floating-point multiplication per byte takes twice as long.
    const low = this.#half();
    if (!this.#goesOn) return low;
    const value = low + this.#half() * 0x10000000;
    if (this.#problem !== undefined) return 0;
    if (!this.#goesOn && value <= Number.MAX_SAFE_INTEGER) return value;
    this.fail("a varint over 53 bits");
    return 0;
  }

  /** Checks an item count against the remaining bytes, so corruption cannot exhaust memory. */
  count(value: number): number {
    if (value <= this.left) return value;
    this.fail(`a count of ${value} but only ${this.left} bytes left`);
    return 0;
  }

  bytes(length: number): Uint8Array {
    if (length > this.left) {
      this.#short();
      return nothing;
    }
    this.#at += length;
    const { buffer, byteOffset } = this.#bytes;
    // Three times as fast as `subarray`.
    return new Uint8Array(buffer, byteOffset + this.#at - length, length);
  }

  /** Reads up to four varint bytes, and sets `#hasMore` if the varint continues. */
  #half(): number {
    const bytes = this.#bytes;
    let value = 0;
    for (let shift = 0; shift < 28; shift += 7) {
      if (this.#at >= bytes.length) {
        this.#goesOn = false;
        return this.#short();
      }
      const byte = bytes[this.#at++]!;
      value |= (byte & 0x7f) << shift;
      this.#goesOn = byte >= 0x80;
      if (!this.#goesOn) break;
    }
    return value;
  }

  #short(): number {
    this.fail("a truncated field");
    return 0;
  }
}

const bytesAtFirst = 64 << 10;
/** The writer reuses its buffer, but replaces one above this size at the next smaller record. */
const bytesKept = 4 << 20;

export class RecordWriter {
  #buffer = new Uint8Array(bytesAtFirst);
  #at = 0;

  start(bytesAtMost: number): void {
    const size = this.#buffer.length;
    if (size < bytesAtMost || (size > bytesKept && bytesAtMost <= bytesKept)) {
      this.#buffer = new Uint8Array(Math.max(bytesAtMost, bytesAtFirst));
    }
    this.#at = 0;
  }

  /** Returns a view of the record, valid until the next `start`. */
  take(): Uint8Array {
    return new Uint8Array(this.#buffer.buffer, 0, this.#at);
  }

  byte(value: number): void {
    this.#buffer[this.#at++] = value;
  }

  word(value: number): void {
    writeU32(this.#buffer, this.#at, value);
    this.#at += 4;
  }

  /** Writes 7 bits per byte, least significant first. */
  number(value: number): void {
    if (value >= 0 && value < 4294967296) {
      this.#at = writeVarint(this.#buffer, this.#at, value);
      return;
    }
    assert(value >= 0 && value <= Number.MAX_SAFE_INTEGER, "varint must be between 0 and 2^53 - 1");
    // Split at 28 bits so that both halves fit bitwise operators. Every timestamp takes this path,
    // and a division per byte takes three times as long.
    const low = value % 0x10000000;
    const buffer = this.#buffer;
    const at = this.#at;
    buffer[at] = (low & 0x7f) | 0x80;
    buffer[at + 1] = ((low >>> 7) & 0x7f) | 0x80;
    buffer[at + 2] = ((low >>> 14) & 0x7f) | 0x80;
    buffer[at + 3] = (low >>> 21) | 0x80;
    this.#at = writeVarint(buffer, at + 4, (value - low) / 0x10000000);
  }

  bytes(value: Uint8Array): void {
    this.#buffer.set(value, this.#at);
    this.#at += value.length;
  }
}
