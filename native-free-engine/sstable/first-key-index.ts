/**
 * Binary search over sorted keys: the first key of each block in a table, or of each table in a
 * level. A step compares six bytes as one number (the key's head), and compares full keys only on a
 * tie.
 *
 * Heads that lie within a shared prefix always tie. Each key is the middle of exactly one range of
 * the search, so its head can start after the prefix that the keys of that range share. For
 * example, a table has keys from `item/0001` to `user/0000/9999`. The first step compares from
 * byte 0. Once only keys with the prefix `user/0000/` remain, the search checks that prefix once,
 * and compares from byte 10.
 *
 * On disk: u32 count | u32 prefix length | u32 key bytes | count × u32 end offset | prefix | key
 * suffixes.
 */
import {
  commonPrefixLength,
  compareBytes,
  keyHead,
  keyHeadBytes,
  readU32,
  sharedPrefixBytes,
  writeU32,
} from "../base/bytes.ts";

const headerBytes = 12;
const headOffsetMax = 0xffff;

/** Structured-cloneable form of an index. */
export interface KeyIndexData {
  readonly bytes: Uint8Array;
  readonly prefixAt: number;
  readonly prefixLength: number;
  /** End offset of each key suffix, relative to the end of the prefix. */
  readonly suffixEndOffsets: Int32Array;
  /** Offset of each key's head in its suffix. Undefined if all are 0, which saves each step a load. */
  readonly headOffsets: Uint16Array | undefined;
  /** Six bytes of each key suffix, as a number. */
  readonly keyHeads: Float64Array;
}

export class FirstKeyIndex {
  readonly count: number;
  readonly data: KeyIndexData;
  readonly #bytes: Uint8Array;
  readonly #prefixOffset: number;
  readonly #prefixLength: number;
  readonly #suffixesOffset: number;
  readonly #suffixEndOffsets: Int32Array;
  readonly #headOffsets: Uint16Array | undefined;
  readonly #keyHeads: Float64Array;

  constructor(data: KeyIndexData) {
    this.data = data;
    this.count = data.suffixEndOffsets.length;
    this.#bytes = data.bytes;
    this.#suffixEndOffsets = data.suffixEndOffsets;
    this.#prefixOffset = data.prefixAt;
    this.#prefixLength = data.prefixLength;
    this.#suffixesOffset = data.prefixAt + data.prefixLength;
    this.#headOffsets = data.headOffsets;
    this.#keyHeads = data.keyHeads;
  }

  /** Builds an index of `keys`, which must be in ascending order. */
  static of(keys: readonly Uint8Array[]): FirstKeyIndex {
    const bytes = encodeKeyIndex(keys);
    const index = FirstKeyIndex.read(bytes, 0, bytes.length);
    if (typeof index === "string") throw new Error(`assertion failed: ${index}`);
    return index;
  }

  /** Decodes an index without copying its keys, or returns an error message. */
  static read(bytes: Uint8Array, at: number, length: number): FirstKeyIndex | string {
    if (length < headerBytes) return `index of ${length} bytes is too short`;
    const count = readU32(bytes, at);
    const prefixLength = readU32(bytes, at + 4);
    const keyBytes = readU32(bytes, at + 8);
    if (headerBytes + 4 * count + prefixLength + keyBytes !== length) {
      return `index size (${length} bytes) does not match the index header (${count} keys)`;
    }
    const suffixEndOffsets = new Int32Array(count);
    let last = 0;
    for (let i = 0; i < count; i++) {
      const end = readU32(bytes, at + headerBytes + 4 * i);
      if (end < last || end > keyBytes) return `index key ${i} has an invalid end offset`;
      suffixEndOffsets[i] = end;
      last = end;
    }
    if (last !== keyBytes) return "unexpected bytes after the last index key";
    const prefixAt = at + headerBytes + 4 * count;
    const heads = headsOf(bytes.subarray(prefixAt + prefixLength), suffixEndOffsets);
    return new FirstKeyIndex({ bytes, prefixAt, prefixLength, suffixEndOffsets, ...heads });
  }

  key(i: number): Uint8Array {
    const from = startOf(this.#suffixEndOffsets, i);
    const length = this.#suffixEndOffsets[i]! - from;
    const key = new Uint8Array(this.#prefixLength + length);
    for (let j = 0; j < this.#prefixLength; j++) key[j] = this.#bytes[this.#prefixOffset + j]!;
    for (let j = 0; j < length; j++) {
      key[this.#prefixLength + j] = this.#bytes[this.#suffixesOffset + from + j]!;
    }
    return key;
  }

  /** Index of the last key that is less than or equal to `key`, or -1. */
  floor(key: Uint8Array, at: number, length: number): number {
    const bytes = this.#bytes;
    const prefixLength = this.#prefixLength;
    const order = compareToPrefix(key, at, length, bytes, this.#prefixOffset, prefixLength);
    if (order !== 0) return order < 0 ? -1 : this.count - 1;
    const rest = at + prefixLength;
    const restLength = length - prefixLength;
    const headOffsets = this.#headOffsets;
    const heads = this.#keyHeads;
    // `key` and the keys from `low` up to `high` share this many bytes of their suffixes.
    let shared = 0;
    let head = keyHead(key, rest, restLength);
    let low = 0;
    let high = this.count;
    while (low < high) {
      const middle = (low + high) >>> 1;
      const headOffset = headOffsets === undefined ? 0 : headOffsets[middle]!;
      if (headOffset > shared) {
        const from = this.#suffixesOffset + startOf(this.#suffixEndOffsets, middle);
        const order = compareToPrefix(
          key,
          rest + shared,
          restLength - shared,
          bytes,
          from + shared,
          headOffset - shared,
        );
        if (order !== 0) return order < 0 ? low - 1 : high - 1;
        shared = headOffset;
        head = keyHead(key, rest + shared, restLength - shared);
      }
      const other = heads[middle]!;
      const isAtOrBelow =
        other < head || (other === head && this.#compareSuffix(middle, key, rest, restLength) <= 0);
      if (isAtOrBelow) low = middle + 1;
      else high = middle;
    }
    return low - 1;
  }

  #compareSuffix(i: number, key: Uint8Array, at: number, length: number): number {
    const from = startOf(this.#suffixEndOffsets, i);
    const ownLength = this.#suffixEndOffsets[i]! - from;
    return compareBytes(this.#bytes, this.#suffixesOffset + from, ownLength, key, at, length);
  }
}

/** Returns 0 if `key` starts with the prefix, and otherwise the order of `key` and the prefix. */
function compareToPrefix(
  key: Uint8Array,
  at: number,
  length: number,
  prefix: Uint8Array,
  prefixAt: number,
  prefixLength: number,
): number {
  return compareBytes(key, at, Math.min(length, prefixLength), prefix, prefixAt, prefixLength);
}

function startOf(endOffsets: Int32Array, i: number): number {
  return i === 0 ? 0 : endOffsets[i - 1]!;
}

/** Visits the ranges that `floor` can search, and chooses the head of each range's middle key. */
function headsOf(
  suffixes: Uint8Array,
  endOffsets: Int32Array,
): Pick<KeyIndexData, "headOffsets" | "keyHeads"> {
  const headOffsets = new Uint16Array(endOffsets.length);
  const keyHeads = new Float64Array(endOffsets.length);
  const lengthOf = (i: number): number => endOffsets[i]! - startOf(endOffsets, i);
  const sharedBytesOf = (a: number, b: number): number => {
    const [aAt, bAt] = [startOf(endOffsets, a), startOf(endOffsets, b)];
    return sharedPrefixBytes(suffixes, aAt, lengthOf(a), suffixes, bAt, lengthOf(b));
  };
  const visit = (low: number, high: number, parentOffset: number): void => {
    if (low === high) return;
    const middle = (low + high) >>> 1;
    // Checking a prefix reads key bytes that are rarely in the CPU cache, so only a tie moves a head.
    const ties = middle > low && sharedBytesOf(middle - 1, middle) >= parentOffset + keyHeadBytes;
    const shared = ties ? Math.min(headOffsetMax, sharedBytesOf(low, high - 1)) : 0;
    const offset = Math.max(parentOffset, shared);
    headOffsets[middle] = offset;
    const headAt = startOf(endOffsets, middle) + offset;
    keyHeads[middle] = keyHead(suffixes, headAt, lengthOf(middle) - offset);
    visit(low, middle, offset);
    visit(middle + 1, high, offset);
  };
  visit(0, endOffsets.length, 0);
  return { headOffsets: headOffsets.some(Boolean) ? headOffsets : undefined, keyHeads };
}

/** Encodes `keys`, which must be in ascending order, in the on-disk index format. */
export function encodeKeyIndex(keys: readonly Uint8Array[]): Uint8Array {
  const first = keys[0];
  const prefixLength = first === undefined ? 0 : commonPrefixLength([first, keys.at(-1)!]);
  let keyBytes = 0;
  for (const key of keys) keyBytes += key.length - prefixLength;
  const prefixAt = headerBytes + 4 * keys.length;
  const bytes = new Uint8Array(prefixAt + prefixLength + keyBytes);
  writeU32(bytes, 0, keys.length);
  writeU32(bytes, 4, prefixLength);
  writeU32(bytes, 8, keyBytes);
  for (let j = 0; j < prefixLength; j++) bytes[prefixAt + j] = first![j]!;
  let end = 0;
  keys.forEach((key, i) => {
    for (let j = prefixLength; j < key.length; j++) {
      bytes[prefixAt + j + end] = key[j]!;
    }
    end += key.length - prefixLength;
    writeU32(bytes, headerBytes + 4 * i, end);
  });
  return bytes;
}
