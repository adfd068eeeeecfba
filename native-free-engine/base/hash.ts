/**
 * xxHash for keys and checksums. Short inputs use XXH32 in JavaScript, which hashes 16 bytes in 15
 * ns instead of WebAssembly's 54 ns, and raises the rate of gets by 19 %. Long inputs use
 * xxhash-wasm's XXH64, at about 8 GB/s.
 */
import xxhash, { type XXHashAPI } from "xxhash-wasm";
import { assert } from "./assert.ts";
import { copySharedBytes } from "./bytes.ts";

/**
 * Longest input for XXH32 checksums. Longer inputs use truncated XXH64. Part of the file format.
 */
export const xxh32BytesMax = 1024;
/**
 * Checksum chunk size. Each chunk's hash is the seed of the next chunk. Part of the file format.
 */
export const checksumChunkBytes = 1 << 20;
/**
 * Largest input passed to xxhash-wasm in one call. A larger input could grow the WebAssembly
 * memory, which detaches its ArrayBuffer. After any detach, V8 adds a check to every typed array
 * access in the thread.
 */
const wasmInputBytesMax = 60 << 10;

const prime1 = 0x9e3779b1;
const prime2 = 0x85ebca77;
const prime3 = 0xc2b2ae3d;
const prime4 = 0x27d4eb2f;
const prime5 = 0x165667b1;

let wasm: XXHashAPI | undefined;
let unsharedBuffer: Buffer | undefined;

/** Loads the WebAssembly hash. Each thread must await this before it checksums more than 1 KiB. */
export async function loadHash(): Promise<void> {
  wasm ??= await xxhash();
}

/** XXH32 of a byte range, as an unsigned 32-bit integer. */
export function hash32(bytes: Uint8Array, at: number, length: number, seed: number): number {
  let next = at;
  const end = at + length;
  let hash: number;
  if (length >= 16) {
    let a = (seed + prime1 + prime2) | 0;
    let b = (seed + prime2) | 0;
    let c = seed | 0;
    let d = (seed - prime1) | 0;
    for (const limit = end - 16; next <= limit; next += 16) {
      a = xxh32Round(a, readWord(bytes, next));
      b = xxh32Round(b, readWord(bytes, next + 4));
      c = xxh32Round(c, readWord(bytes, next + 8));
      d = xxh32Round(d, readWord(bytes, next + 12));
    }
    hash = (((a << 1) | (a >>> 31)) + ((b << 7) | (b >>> 25))) | 0;
    hash = (hash + ((c << 12) | (c >>> 20)) + ((d << 18) | (d >>> 14))) | 0;
  } else {
    hash = (seed + prime5) | 0;
  }
  hash = (hash + length) | 0;
  for (; next + 4 <= end; next += 4) {
    hash = (hash + Math.imul(readWord(bytes, next), prime3)) | 0;
    hash = Math.imul((hash << 17) | (hash >>> 15), prime4);
  }
  for (; next < end; next++) {
    hash = (hash + Math.imul(bytes[next]!, prime5)) | 0;
    hash = Math.imul((hash << 11) | (hash >>> 21), prime1);
  }
  hash = Math.imul(hash ^ (hash >>> 15), prime2);
  hash = Math.imul(hash ^ (hash >>> 13), prime3);
  return (hash ^ (hash >>> 16)) >>> 0;
}

/** Checksums a record or block. Seeding with the file offset also detects misplaced data. */
export function checksum(bytes: Uint8Array, at: number, length: number, seed: number): number {
  if (length <= xxh32BytesMax) return hash32(bytes, at, length, seed);
  assert(wasm !== undefined, "await loadHash() in this thread before computing checksums");
  let chained = seed >>> 0;
  for (let done = 0; done < length; done += checksumChunkBytes) {
    const size = Math.min(checksumChunkBytes, length - done);
    const view = new Uint8Array(bytes.buffer, bytes.byteOffset + at + done, size);
    chained = Number(hash64(wasm, view, BigInt(chained)) & 0xffffffffn);
  }
  return chained;
}

function hash64(wasm: XXHashAPI, bytes: Uint8Array, seed: bigint): bigint {
  if (bytes.length <= wasmInputBytesMax) return wasm.h64Raw(toWasmInput(bytes), seed);
  const hash = wasm.create64(seed);
  for (let at = 0; at < bytes.length; at += wasmInputBytesMax) {
    hash.update(toWasmInput(bytes.subarray(at, at + wasmInputBytesMax)));
  }
  return hash.digest();
}

/**
 * xxhash-wasm copies its input with `set`, which is slow for unaligned shared memory, such as a WAL
 * record. Two fast copies take less time. The result is valid until the next call.
 */
function toWasmInput(bytes: Uint8Array): Uint8Array {
  if (bytes.byteOffset % 8 === 0 || !(bytes.buffer instanceof SharedArrayBuffer)) return bytes;
  unsharedBuffer ??= Buffer.allocUnsafeSlow(wasmInputBytesMax);
  copySharedBytes(bytes, unsharedBuffer, 0);
  return new Uint8Array(unsharedBuffer.buffer, 0, bytes.length);
}

/** Derives a checksum seed from a file number and an offset. */
export function locationSeed(fileNumber: number, offset: number): number {
  return (Math.imul(fileNumber, prime1) ^ Math.imul(offset, prime2) ^ (offset / 4294967296)) >>> 0;
}

function xxh32Round(lane: number, input: number): number {
  const mixed = (lane + Math.imul(input, prime2)) | 0;
  return Math.imul((mixed << 13) | (mixed >>> 19), prime1);
}

function readWord(bytes: Uint8Array, at: number): number {
  const low = bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16);
  return low | (bytes[at + 3]! << 24);
}
