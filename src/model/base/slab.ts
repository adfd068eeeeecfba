/**
 * A slab allocator for small byte arrays. V8 allocates each array over 64 bytes off-heap, which
 * adds GC work. Allocating 100 bytes takes 210 to 420 ns that way, and 70 ns from a slab. A
 * reference to one array keeps its entire slab in memory.
 */

const slabBytes = 16 << 10;
/** Size of the largest array that is placed in a slab. Larger arrays get their own allocation. */
export const slabAllocationBytesMax = 2 << 10;

/** The current slab. `reserveInSlab` replaces it when it is full. */
export let slab = new Uint8Array(slabBytes);
/** Caches `slab.buffer`, whose getter is a call into the V8 runtime. */
export let slabBuffer = slab.buffer;
let usedBytes = 0;

/** Copies the first `length` bytes. The caller owns the copy. */
export function copyToSlab(bytes: Uint8Array, length = bytes.length): Uint8Array {
  return copyRangeToSlab(bytes, 0, length);
}

/** Like `copyToSlab`, for the `length` bytes at offset `from`. */
export function copyRangeToSlab(bytes: Uint8Array, from: number, length: number): Uint8Array {
  const copy = length > slabAllocationBytesMax ? new Uint8Array(length) : allocateInSlab(length);
  copyRange(bytes, from, length, copy, 0);
  return copy;
}

/** Copies `length` bytes from offset `from` of `source` to offset `to` of `target`. */
export function copyRange(
  source: Uint8Array,
  from: number,
  length: number,
  target: Uint8Array,
  to: number,
): void {
  // A loop copies 12 bytes in the time of a call of `set`, and 64 in that of creating a view for it.
  if (length > 12 && length === source.length) target.set(source, to);
  else if (length <= 64) for (let i = 0; i < length; i++) target[to + i] = source[from + i]!;
  else target.set(new Uint8Array(source.buffer, source.byteOffset + from, length), to);
}

/** Encodes text into the slab. Returns undefined if the text is not ASCII or is too long. */
export function tryEncodeAscii(text: string): Uint8Array | undefined {
  const { length } = text;
  if (length > slabAllocationBytesMax) return undefined;
  const copy = allocateInSlab(length);
  for (let i = 0; i < length; i++) {
    const code = text.charCodeAt(i);
    if (code >= 0x80) return undefined;
    copy[i] = code;
  }
  return copy;
}

/** `length` must not exceed `slabAllocationBytesMax`. */
export function allocateInSlab(length: number): Uint8Array {
  const at = reserveInSlab(length);
  return new Uint8Array(slabBuffer, at, length);
}

/** Reserves `length` bytes, at most `slabAllocationBytesMax`. Returns their offset in `slab`. */
export function reserveInSlab(length: number): number {
  if (usedBytes + length > slabBytes) {
    slab = new Uint8Array(slabBytes);
    slabBuffer = slab.buffer;
    usedBytes = 0;
  }
  usedBytes += length;
  return usedBytes - length;
}
