/** Tests that checksums of long inputs are stable and do not grow WebAssembly memory. */
import { afterAll, beforeAll, expect, test, vi } from "vitest";
import { checksum, checksumChunkBytes, loadHash } from "../../../native-free-engine/base/hash.ts";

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
