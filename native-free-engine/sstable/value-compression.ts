/**
 * LZ4-style compression of single values. A match can point into the value itself or into a
 * reference value, which acts as a dictionary. Similar records share field names, so even short
 * values compress. Format: docs/formats/engine.md.
 *
 * All work happens in two module-level buffers. V8 embeds the address of a constant array, which
 * makes loops three times faster and a 4-byte access as cheap as a 1-byte one.
 */
import { readVarint, skipVarint, varintBytes, writeVarint } from "../base/bytes.ts";
import { packableBytesMax } from "./format.ts";

/** Padding for copy loops, which move 4 bytes at a time and may overrun their end. */
const slack = 16;
/** Uncompressed data: a block body, or one value and its reference. */
export const plain = new Uint8Array(packableBytesMax + slack);
const plainView = new DataView(plain.buffer);
/** Compressed data, followed by scratch space for one value. */
export const packed = new Uint8Array(2 * packableBytesMax + slack);
const packedView = new DataView(packed.buffer);

/** A shorter match takes as many bytes to encode as it saves. */
const copyBytesMin = 4;
const nibbleMax = 15;
/** Maximum size of a sequence's token and varints. */
const sequenceBytesMax = 10;
/** The search step grows by 1 for every 32 bytes without a match, to skip incompressible data. */
const patienceBits = 5;

/** The dictionary range in `rawBuffer`, and whether the last packed value had a match in it. */
export interface Reference {
  at: number;
  end: number;
  isUsed: boolean;
}

/**
 * The hash tables map 4 bytes to their last offset in `rawBuffer`, plus `base`. Raising `base`
 * invalidates all entries without clearing the tables.
 */
const slotBits = 11;
const inReference = new Int32Array(1 << slotBits);
const inValues = new Int32Array(1 << slotBits);
const baseMax = 2 ** 30;
let base = 0;

/** Starts a new block: invalidates the hash tables and indexes the block's reference value. */
export function learnReference({ at, end }: Reference): void {
  base += packableBytesMax;
  if (base > baseMax) {
    inReference.fill(0);
    inValues.fill(0);
    base = packableBytesMax;
  }
  for (let i = at; i + copyBytesMin <= end; i++) inReference[slotAt(i)] = base + i;
}

/**
 * Compresses `rawBuffer[from, end)` to `packedBuffer` at `to`. Returns the end offset, or `to` if
 * the value does not shrink.
 */
export function packValue(from: number, end: number, reference: Reference, to: number): number {
  const limit = to + end - from;
  const last = end - copyBytesMin;
  const earlier = base | 0;
  const referenceAt = reference.at;
  const referenceEnd = reference.end;
  let next = writeVarint(packed, to, end - from);
  let unwritten = from | 0;
  let at = from | 0;
  reference.isUsed = false;
  while (at <= last) {
    const slot = slotAt(at);
    const known = (inReference[slot]! - earlier) | 0;
    const own = (inValues[slot]! - earlier) | 0;
    inValues[slot] = (earlier + at) | 0;
    let copied = 0;
    let distance = 0;
    if (known >= referenceAt) {
      copied = sharedBytes(known, at, Math.min(referenceEnd - known, end - at));
      distance = at - from + referenceEnd - known;
    }
    if (own >= from) {
      const again = sharedBytes(own, at, end - at);
      if (again > copied) {
        copied = again;
        distance = at - own;
      }
    }
    if (copied < copyBytesMin) {
      at = (at + 1 + ((at - unwritten) >>> patienceBits)) | 0;
      continue;
    }
    if (next + at - unwritten + sequenceBytesMax > limit) return to;
    next = writeSequence(next, unwritten, at - unwritten, copied - copyBytesMin);
    next = writeVarint(packed, next, distance);
    const more = copied - copyBytesMin - nibbleMax;
    if (more >= 0) next = writeVarint(packed, next, more);
    if (distance > at - from) reference.isUsed = true;
    at = (at + copied) | 0;
    unwritten = at;
  }
  const rest = end - unwritten;
  if (rest === 0) return next < limit ? next : to;
  if (next + 1 + varintBytes(rest) + rest >= limit) return to;
  return writeSequence(next, unwritten, rest, 0);
}

/** Writes a sequence's token and literal bytes. */
function writeSequence(to: number, from: number, length: number, more: number): number {
  packed[to] = (Math.min(length, nibbleMax) << 4) | Math.min(more, nibbleMax);
  let next = to + 1;
  if (length >= nibbleMax) next = writeVarint(packed, next, length - nibbleMax);
  pack(from, next, length);
  return next + length;
}

/**
 * Decompresses `packedBuffer[from, end)` to `rawBuffer` at `to`. Returns the end offset, or -1 if
 * the data is malformed. The reference must end at or before `to`.
 */
export function unpackValue(from: number, end: number, reference: Reference, to: number): number {
  const { at: referenceAt, end: referenceEnd } = reference;
  let at = skipVarint(packed, from);
  const limit = to + readVarint(packed, from);
  if (limit > packableBytesMax) return -1;
  let next = to;
  while (next < limit) {
    const head = packed[at++]!;
    let length = head >>> 4;
    if (length === nibbleMax) {
      length += readVarint(packed, at);
      at = skipVarint(packed, at);
    }
    if (length > limit - next || length > end - at) return -1;
    unpack(at, next, length);
    next += length;
    at += length;
    if (next === limit) break;
    const distance = readVarint(packed, at);
    at = skipVarint(packed, at);
    let copied = (head & nibbleMax) + copyBytesMin;
    if (copied === nibbleMax + copyBytesMin) {
      copied += readVarint(packed, at);
      at = skipVarint(packed, at);
    }
    if (at > end || copied > limit - next) return -1;
    let source = next - distance;
    if (source < to) {
      source += referenceEnd - to;
      if (source < referenceAt || source + copied > referenceEnd) return -1;
    }
    if (source + 4 > next) {
      if (source === next) return -1;
      for (let i = 0; i < copied; i++) plain[next + i] = plain[source + i]!;
    } else {
      for (let i = 0; i < copied; i += 4) {
        plainView.setInt32(next + i, plainView.getInt32(source + i, true), true);
      }
    }
    next += copied;
  }
  return at === end ? limit : -1;
}

/** Copies from `rawBuffer` to `packedBuffer`. May write up to 3 extra bytes. */
export function pack(from: number, to: number, length: number): void {
  for (let i = 0; i < length; i += 4) {
    packedView.setInt32(to + i, plainView.getInt32(from + i, true), true);
  }
}

/** Copies from `packedBuffer` to `rawBuffer`. May write up to 3 extra bytes. */
export function unpack(from: number, to: number, length: number): void {
  for (let i = 0; i < length; i += 4) {
    plainView.setInt32(to + i, packedView.getInt32(from + i, true), true);
  }
}

function slotAt(at: number): number {
  return Math.imul(plainView.getInt32(at, true), 0x9e3779b1) >>> (32 - slotBits);
}

/** Counts the matching bytes at offsets `a` and `b` of `rawBuffer`, up to `lengthMax`. */
function sharedBytes(a: number, b: number, most: number): number {
  let i = 0;
  while (i < most && plainView.getInt32(a + i, true) === plainView.getInt32(b + i, true)) i += 4;
  while (i < most && plain[a + i] === plain[b + i]) i++;
  return i < most ? i : most;
}
