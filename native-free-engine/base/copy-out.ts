/**
 * Copies keys and values before they are returned to the application. Copies are 8-byte aligned.
 * Small copies share 64 KiB buffers (slabs): copying 100 bytes takes about 90 ns with a slab and
 * 250 ns without. Slabs are marked untransferable, because transferring one value's buffer with
 * postMessage() would detach every value in the slab.
 */
import { markAsUntransferable } from "node:worker_threads";

const slabBytes = 64 << 10;
/** Values of at least this size get their own buffer instead of a part of a shared slab. */
const dedicatedBufferBytesMin = 4 << 10;

let slab = new ArrayBuffer(0);
let slabView = new Uint8Array(slab);
let slabWords = new DataView(slab);
let slabUsedBytes = 0;

/** Longer values are copied with `set`, whose fixed cost is then small. */
const wordCopyBytesMax = 256;
/** A scan alternates between the buffers of its memtables and levels. */
const cachedViewsMax = 8;

/**
 * Copies the values of one scan. It copies short values by 32-bit words through a cached view of
 * their source, which saves the temporary typed array that `set` needs for each value.
 */
export class ScanValueCopier {
  readonly #sources: { readonly bytes: Uint8Array; readonly view: DataView }[] = [];

  copy(bytes: Uint8Array, at: number, length: number): Uint8Array {
    if (length > wordCopyBytesMax) return copyRangeForCaller(bytes, at, length);
    const view = this.#viewOf(bytes);
    const offset = reserveSlabBytes(length);
    const words = slabWords;
    let i = 0;
    for (; i + 4 <= length; i += 4) words.setInt32(offset + i, view.getInt32(at + i, true), true);
    for (; i < length; i++) slabView[offset + i] = bytes[at + i]!;
    return new Uint8Array(slab, offset, length);
  }

  #viewOf(bytes: Uint8Array): DataView {
    const sources = this.#sources;
    for (let i = sources.length - 1; i >= 0; i--) {
      if (sources[i]!.bytes === bytes) return sources[i]!.view;
    }
    if (sources.length === cachedViewsMax) sources.shift();
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
    sources.push({ bytes, view });
    return view;
  }
}

export function copyRangeForCaller(bytes: Uint8Array, at: number, length: number): Uint8Array {
  const copy = allocateResultBytes(length);
  copy.set(new Uint8Array(bytes.buffer, bytes.byteOffset + at, length));
  return copy;
}

export function copyForCaller(bytes: Uint8Array): Uint8Array {
  const copy = allocateResultBytes(bytes.length);
  copy.set(bytes);
  return copy;
}

/** Uninitialized memory for one key or value. The caller must overwrite every byte. */
export function allocateResultBytes(length: number): Uint8Array {
  if (length >= dedicatedBufferBytesMin)
    return new Uint8Array(Buffer.allocUnsafeSlow(length).buffer);
  const offset = reserveSlabBytes(length);
  return new Uint8Array(slab, offset, length);
}

/** Returns the offset of `length` unused bytes in `slab`, which this call may replace. */
function reserveSlabBytes(length: number): number {
  // Replace the shared buffer if it is full or detached. A detached buffer has length 0.
  if (slabUsedBytes + length >= slabView.length) newSlab();
  const offset = slabUsedBytes;
  slabUsedBytes += (length + 7) & ~7;
  return offset;
}

function newSlab(): void {
  slab = Buffer.allocUnsafeSlow(slabBytes).buffer as ArrayBuffer;
  markAsUntransferable(slab);
  slabView = new Uint8Array(slab);
  slabWords = new DataView(slab);
  slabUsedBytes = 0;
}
