/** Tests that hashes match xxhash-wasm and released files, and do not grow WebAssembly memory. */
import { afterAll, beforeAll, expect, test, vi } from "vitest";
import xxhash from "xxhash-wasm";
import {
  checksum,
  checksumChunkBytes,
  hash32,
  loadHash,
  xxh32BytesMax,
} from "../../../native-free-engine/base/hash.ts";

const bytes = new Uint8Array(3 * checksumChunkBytes);
const grow = vi.spyOn(wasmMemoryPrototype(), "grow");

afterAll(() => grow.mockRestore());

beforeAll(async () => {
  await loadHash();
  for (let i = 0, x = 1; i < bytes.length; i++) {
    x = (Math.imul(x, 1103515245) + 12345) | 0;
    bytes[i] = x >>> 16;
  }
});

test.each([0, 7, 0x80000000, 0xffffffff])(
  "XXH32 matches xxhash-wasm with seed %i",
  async (seed) => {
    const { h32Raw } = await xxhash();
    for (let length = 0; length <= xxh32BytesMax; length++) {
      const at = length % 7;
      expect(hash32(bytes, at, length, seed)).toBe(h32Raw(bytes.subarray(at, at + length), seed));
    }
  },
);

test.each([
  [1025, 186237243],
  [61440, 2554167731],
  [61441, 232130642],
  [65536, 3487703940],
  [checksumChunkBytes, 869531514],
  [checksumChunkBytes + 1, 2489085196],
  [3 * checksumChunkBytes, 3353484697],
])("the checksum of %i bytes matches the released on-disk value", (length, expected) => {
  expect(checksum(bytes, 0, length, 7)).toBe(expected);
  const shared = new Uint8Array(new SharedArrayBuffer(4 + length));
  shared.set(bytes.subarray(0, length), 4);
  expect(checksum(shared, 4, length, 7), "in unaligned shared memory").toBe(expected);
});

test("checksums do not grow WebAssembly memory, which would deoptimize compiled code", () => {
  expect(grow).not.toHaveBeenCalled();
});

/**
 * Returns `WebAssembly.Memory.prototype`. The cast is needed because Node's type declarations omit
 * WebAssembly.
 */
function wasmMemoryPrototype(): { grow(pages: number): number } {
  const { WebAssembly } = globalThis as unknown as {
    WebAssembly: { Memory: { prototype: { grow(pages: number): number } } };
  };
  return WebAssembly.Memory.prototype;
}
