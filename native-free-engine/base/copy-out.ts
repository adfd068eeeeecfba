/**
 * Copies keys and values for the application, aligned to 8 bytes. Small copies share 64 KiB buffers
 * (slabs): 100 bytes cost about 90 ns in a slab and 250 ns in a separate buffer. Slabs are marked
 * untransferable, because transferring one to a worker would empty all its values.
 */
import { markAsUntransferable } from "node:worker_threads";

const slabBytes = 64 << 10;
/** Values of at least this size get their own buffer, so retaining one does not pin a slab. */
const dedicatedBufferBytesMin = 4 << 10;

let slab = new ArrayBuffer(0);
let slabView = new Uint8Array(slab);
let slabUsedBytes = 0;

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
  // A slab that was detached despite being untransferable has length 0, and is replaced too.
  if (slabUsedBytes + length >= slabView.length) newSlab();
  const offset = slabUsedBytes;
  slabUsedBytes += (length + 7) & ~7;
  return new Uint8Array(slab, offset, length);
}

function newSlab(): void {
  slab = Buffer.allocUnsafeSlow(slabBytes).buffer as ArrayBuffer;
  markAsUntransferable(slab);
  slabView = new Uint8Array(slab);
  slabUsedBytes = 0;
}
