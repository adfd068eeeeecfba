/**
 * Byte comparison, little-endian integers and varints. Functions take a buffer and an offset
 * because creating a `subarray` costs about 45 ns in V8, more than most of these operations.
 */

/** Compares two byte ranges lexicographically. */
export function compareBytes(
  a: Uint8Array,
  aAt: number,
  aLength: number,
  b: Uint8Array,
  bAt: number,
  bLength: number,
): number {
  const minLength = aLength < bLength ? aLength : bLength;
  for (let i = 0; i < minLength; i++) {
    const difference = a[aAt + i]! - b[bAt + i]!;
    if (difference !== 0) return difference;
  }
  return aLength - bLength;
}

export function compare(a: Uint8Array, b: Uint8Array): number {
  return compareBytes(a, 0, a.length, b, 0, b.length);
}

export function sharedPrefixBytes(
  a: Uint8Array,
  aAt: number,
  aLength: number,
  b: Uint8Array,
  bAt: number,
  bLength: number,
): number {
  const minLength = aLength < bLength ? aLength : bLength;
  let i = 0;
  while (i < minLength && a[aAt + i] === b[bAt + i]) i++;
  return i;
}

export function commonPrefixLength(keys: readonly Uint8Array[]): number {
  const first = keys[0];
  if (first === undefined) return 0;
  let shared = first.length;
  for (const key of keys) shared = sharedPrefixBytes(first, 0, shared, key, 0, key.length);
  return shared;
}

/** Returns the offset after the last non-zero byte in `bytes[from, to)`, or `from` if none. */
export function trimTrailingZeros(bytes: Uint8Array, from: number, to: number): number {
  let end = to;
  while (end > from && bytes[end - 1] === 0) end -= 1;
  return end;
}

/** Number of leading key bytes that `keyHead` packs into a number for fast comparison. */
export const keyHeadBytes = 6;

/**
 * Returns a key's head: its first six bytes as a big-endian number, padded with zeros. Heads sort
 * like their keys, so a full comparison is needed only when two heads are equal.
 */
export function keyHead(bytes: Uint8Array, at: number, length: number): number {
  if (length >= 6) {
    const high = (bytes[at]! << 16) | (bytes[at + 1]! << 8) | bytes[at + 2]!;
    const low = (bytes[at + 3]! << 16) | (bytes[at + 4]! << 8) | bytes[at + 5]!;
    return high * 16777216 + low;
  }
  let head = 0;
  for (let i = 0; i < 6; i++) head = head * 256 + (i < length ? bytes[at + i]! : 0);
  return head;
}

export function readU16(bytes: Uint8Array, at: number): number {
  return bytes[at]! | (bytes[at + 1]! << 8);
}

export function writeU16(bytes: Uint8Array, at: number, value: number): void {
  bytes[at] = value;
  bytes[at + 1] = value >>> 8;
}

export function readU32(bytes: Uint8Array, at: number): number {
  const low = bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16);
  return (low | (bytes[at + 3]! << 24)) >>> 0;
}

export function writeU32(bytes: Uint8Array, at: number, value: number): void {
  bytes[at] = value;
  bytes[at + 1] = value >>> 8;
  bytes[at + 2] = value >>> 16;
  bytes[at + 3] = value >>> 24;
}

/** Reads a 48-bit integer, such as a sequence number or a timestamp. */
export function readU48(bytes: Uint8Array, at: number): number {
  return readU32(bytes, at) + readU16(bytes, at + 4) * 4294967296;
}

export function writeU48(bytes: Uint8Array, at: number, value: number): void {
  writeU32(bytes, at, value >>> 0);
  writeU16(bytes, at + 4, Math.floor(value / 4294967296));
}

/** Reads a 64-bit integer. The result is exact only up to 2^53, so callers must check its range. */
export function readU64(bytes: Uint8Array, at: number): number {
  return readU32(bytes, at) + readU32(bytes, at + 4) * 4294967296;
}

export function writeU64(bytes: Uint8Array, at: number, value: number): void {
  writeU32(bytes, at, value >>> 0);
  writeU32(bytes, at + 4, Math.floor(value / 4294967296));
}

export function varintBytes(value: number): number {
  if (value < 0x80) return 1;
  if (value < 0x4000) return 2;
  if (value < 0x200000) return 3;
  return value < 0x10000000 ? 4 : 5;
}

/** Writes a uint32 as LEB128 and returns the end offset. */
export function writeVarint(bytes: Uint8Array, at: number, value: number): number {
  let rest = value;
  let next = at;
  while (rest >= 0x80) {
    bytes[next++] = (rest & 0x7f) | 0x80;
    rest >>>= 7;
  }
  bytes[next++] = rest;
  return next;
}

export function readVarint(bytes: Uint8Array, at: number): number {
  const first = bytes[at]!;
  return first < 0x80 ? first : readLongVarint(bytes, at);
}

/** Returns the offset after the varint at `at`. */
export function skipVarint(bytes: Uint8Array, at: number): number {
  return bytes[at]! < 0x80 ? at + 1 : skipLongVarint(bytes, at);
}

/** Reads a varint of two to five bytes. The caller handles one-byte varints inline, for speed. */
export function readLongVarint(bytes: Uint8Array, at: number): number {
  let value = bytes[at]! & 0x7f;
  for (let i = 1, scale = 128; i < 5; i++, scale *= 128) {
    const byte = bytes[at + i]!;
    value += (byte & 0x7f) * scale;
    if (byte < 0x80) break;
  }
  return value;
}

export function skipLongVarint(bytes: Uint8Array, at: number): number {
  let next = at + 1;
  while (next < at + 4 && bytes[next]! >= 0x80) next++;
  return next + 1;
}

/** Returns a Buffer that shares the memory of `bytes`. */
export function asBuffer(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
}

export function toBase64(bytes: Uint8Array): string {
  return asBuffer(bytes).toString("base64");
}

/** Returns the smallest key greater than `key`. */
export function successorKey(key: Uint8Array): Uint8Array {
  const successor = new Uint8Array(key.length + 1);
  successor.set(key);
  return successor;
}

/** Shortest copy for which `Buffer.fill` saves more time than its call costs. */
const nativeCopyBytesMin = 256;

/**
 * Copies `source` to `target` at offset `at`, where either is in shared memory. They must not
 * overlap. `set` copies shared memory byte by byte unless both sides are equally aligned, which
 * takes four times as long for 4 KiB. `Buffer.fill` with a pattern of the full length uses memcpy.
 */
export function copySharedBytes(source: Uint8Array, target: Buffer, at: number): void {
  if (source.length < nativeCopyBytesMin) target.set(source, at);
  else target.fill(source, at, at + source.length);
}

/** Returns the smallest key above all keys with `prefix`, or undefined if there is none. */
export function prefixEnd(prefix: Uint8Array): Uint8Array | undefined {
  const last = prefix.findLastIndex((byte) => byte !== 0xff);
  if (last === -1) return undefined;
  // `subarray` would move a short array's bytes off the heap, which takes longer than this loop.
  const end = new Uint8Array(last + 1);
  for (let i = 0; i < last; i++) end[i] = prefix[i]!;
  end[last] = prefix[last]! + 1;
  return end;
}
