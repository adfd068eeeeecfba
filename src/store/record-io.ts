/**
 * Reads and writes the primitive fields of stored records. After its first error, the reader
 * returns zeros and `finish` reports the error, so decoders need no check per field.
 */

import { assert } from "../../native-free-engine/base/assert.ts";
import { readU32, writeU32 } from "../../native-free-engine/base/bytes.ts";
import { writeLongVarint } from "../core/base/bytes.ts";
import { copyRange } from "../core/base/slab.ts";

const noBytes = new Uint8Array(0);

export class RecordReader {
  #bytes: Uint8Array = noBytes;
  /** Caches `#bytes.buffer`, whose getter is a call into the V8 runtime. */
  #buffer: ArrayBufferLike | undefined;
  #offset = 0;
  #firstError: string | undefined;
  #varintContinues = false;

  reset(bytes: Uint8Array): void {
    this.#bytes = bytes;
    this.#buffer = undefined;
    this.#offset = 0;
    this.#firstError = undefined;
  }

  get remainingBytes(): number {
    return this.#bytes.length - this.#offset;
  }

  /** Releases the input and returns the first decoding error, if any. */
  finish(): string | undefined {
    if (this.remainingBytes > 0) this.fail(`${this.remainingBytes} trailing bytes`);
    this.#bytes = noBytes;
    this.#buffer = undefined;
    return this.#firstError;
  }

  /** Records a decoding error, unless one is already recorded, and skips the remaining input. */
  fail(description: string): void {
    this.#firstError ??= `a record with ${description}, at byte ${this.#offset}`;
    this.#offset = this.#bytes.length;
  }

  byte(): number {
    if (this.remainingBytes < 1) return this.#failTruncated();
    return this.#bytes[this.#offset++]!;
  }

  u32(): number {
    if (this.remainingBytes < 4) return this.#failTruncated();
    this.#offset += 4;
    return readU32(this.#bytes, this.#offset - 4);
  }

  varint(): number {
    // Decode two 28-bit halves. Multiplying in floating point per byte would take twice as long.
    const low = this.#read28Bits();
    if (!this.#varintContinues) return low;
    const value = low + this.#read28Bits() * 0x10000000;
    if (this.#firstError !== undefined) return 0;
    if (!this.#varintContinues && value <= Number.MAX_SAFE_INTEGER) return value;
    this.fail("a varint over 53 bits");
    return 0;
  }

  /** Checks an item count against the remaining bytes, so corruption cannot exhaust memory. */
  checkCount(value: number): number {
    if (value <= this.remainingBytes) return value;
    this.fail(`a count of ${value} but only ${this.remainingBytes} bytes left`);
    return 0;
  }

  bytes(length: number): Uint8Array {
    if (length > this.remainingBytes) {
      this.#failTruncated();
      return noBytes;
    }
    this.#offset += length;
    this.#buffer ??= this.#bytes.buffer;
    // Constructing the view directly is three times as fast as `subarray`.
    return new Uint8Array(this.#buffer, this.#bytes.byteOffset + this.#offset - length, length);
  }

  /** Reads up to four varint bytes, and sets `#varintContinues` if the varint has more. */
  #read28Bits(): number {
    const bytes = this.#bytes;
    let value = 0;
    for (let shift = 0; shift < 28; shift += 7) {
      if (this.#offset >= bytes.length) {
        this.#varintContinues = false;
        return this.#failTruncated();
      }
      const byte = bytes[this.#offset++]!;
      value |= (byte & 0x7f) << shift;
      this.#varintContinues = byte >= 0x80;
      if (!this.#varintContinues) break;
    }
    return value;
  }

  #failTruncated(): number {
    this.fail("a truncated field");
    return 0;
  }
}

const initialBufferBytes = 64 << 10;
/** `reset` shrinks a larger buffer, unless the next record also needs more than this size. */
const retainedBufferBytesMax = 4 << 20;
const cachedViewCount = 1024;

export class RecordWriter {
  #buffer = new Uint8Array(initialBufferBytes);
  /** Views of `#buffer` by length, which save an allocation per small record. */
  readonly #views = new Array<Uint8Array | undefined>(cachedViewCount);
  #offset = 0;

  reset(bytesMax: number): void {
    const size = this.#buffer.length;
    if (size < bytesMax || (size > retainedBufferBytesMax && bytesMax <= retainedBufferBytesMax)) {
      this.#buffer = new Uint8Array(Math.max(bytesMax, initialBufferBytes));
      this.#views.fill(undefined);
    }
    this.#offset = 0;
  }

  /** Returns a view of the record, valid until the next `reset`. */
  take(): Uint8Array {
    const length = this.#offset;
    if (length >= cachedViewCount) return new Uint8Array(this.#buffer.buffer, 0, length);
    this.#views[length] ??= this.#buffer.subarray(0, length);
    return this.#views[length];
  }

  byte(value: number): void {
    this.#buffer[this.#offset++] = value;
  }

  u32(value: number): void {
    writeU32(this.#buffer, this.#offset, value);
    this.#offset += 4;
  }

  /** Writes a varint: 7 bits per byte, least significant bits first. */
  varint(value: number): void {
    assert(value >= 0 && value <= Number.MAX_SAFE_INTEGER, "varint must be between 0 and 2^53 - 1");
    this.#offset = writeLongVarint(this.#buffer, this.#offset, value);
  }

  bytes(value: Uint8Array): void {
    copyRange(value, 0, value.length, this.#buffer, this.#offset);
    this.#offset += value.length;
  }
}
