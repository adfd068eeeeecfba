/**
 * Compression of single values, each against itself and a reference, which is another value that
 * the reader has at hand. Records of one kind repeat each other's field names, so even short ones
 * shrink, and a lookup unpacks the value that it wants instead of a block.
 *
 * This is Lempel and Ziv's method in the manner of LZ4: sequences of bytes as they are, and of
 * bytes to copy from further up. FORMAT.md has the bytes.
 *
 * All of it happens between two work areas, because V8 knows where a constant array stands: a step
 * of a loop over one takes a third of the time, and four bytes at once cost no more than one.
 */
import { readVarint, skipVarint, varintBytes, writeVarint } from "../base/bytes.ts";
import { packableBytesMax } from "./format.ts";

/** Copies of four bytes at a time run over their end. */
const slack = 16;
/** Values as they are: those of a block, or one value and its reference. */
export const plain = new Uint8Array(packableBytesMax + slack);
const plainView = new DataView(plain.buffer);
/** What is packed, and behind it room for one value more. */
export const packed = new Uint8Array(2 * packableBytesMax + slack);
const packedView = new DataView(packed.buffer);

/** Shorter repetitions cost as much as they save. */
const copyBytesMin = 4;
const nibbleMax = 15;
/** The head of a sequence, and the numbers in it. */
const sequenceBytesMax = 10;
/** The longer nothing repeats, the fewer places are looked at: one more step after so many. */
const patienceBits = 5;

/** A stretch of `plain`, and whether the value that was packed last repeats some of it. */
export interface Reference {
  at: number;
  end: number;
  isUsed: boolean;
}

/** Where in `plain` four bytes were last seen, by their hash, plus `base`: what is less is old. */
const slotBits = 11;
const inReference = new Int32Array(1 << slotBits);
const inValues = new Int32Array(1 << slotBits);
const baseMax = 2 ** 30;
let base = 0;

/** The values that are packed next are of another block, and are compared with this. */
export function learnReference({ at, end }: Reference): void {
  base += packableBytesMax;
  if (base > baseMax) {
    inReference.fill(0);
    inValues.fill(0);
    base = packableBytesMax;
  }
  for (let i = at; i + copyBytesMin <= end; i++) inReference[slotAt(i)] = base + i;
}

/** Packs `plain[from, end)` to `packed[to…)`; returns its end, or `to` if that saves nothing. */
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

/** The head of a sequence, and its bytes as they are. */
function writeSequence(to: number, from: number, length: number, more: number): number {
  packed[to] = (Math.min(length, nibbleMax) << 4) | Math.min(more, nibbleMax);
  let next = to + 1;
  if (length >= nibbleMax) next = writeVarint(packed, next, length - nibbleMax);
  pack(from, next, length);
  return next + length;
}

/**
 * Unpacks the value in `packed[from, end)` to `plain[to…)`. Returns the end, or -1 where it makes
 * no sense. The reference ends at `to` or before it.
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

/** Copies so many bytes of `plain` to `packed`, and up to three more. */
export function pack(from: number, to: number, length: number): void {
  for (let i = 0; i < length; i += 4) {
    packedView.setInt32(to + i, plainView.getInt32(from + i, true), true);
  }
}

/** The same from `packed` to `plain`. */
export function unpack(from: number, to: number, length: number): void {
  for (let i = 0; i < length; i += 4) {
    plainView.setInt32(to + i, packedView.getInt32(from + i, true), true);
  }
}

function slotAt(at: number): number {
  return Math.imul(plainView.getInt32(at, true), 0x9e3779b1) >>> (32 - slotBits);
}

/** How many of the next `most` bytes at two places are equal. */
function sharedBytes(a: number, b: number, most: number): number {
  let i = 0;
  while (i < most && plainView.getInt32(a + i, true) === plainView.getInt32(b + i, true)) i += 4;
  while (i < most && plain[a + i] === plain[b + i]) i++;
  return i < most ? i : most;
}
