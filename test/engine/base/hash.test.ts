/** The checksum of long inputs: what it is, whatever their length, and what it must not do. */
import { afterAll, beforeAll, expect, test, vi } from "vitest";
import { checksum, checksumChunkBytes, loadHash } from "../../../native-free-engine/base/hash.ts";

const bytes = new Uint8Array(3 * checksumChunkBytes);
const grow = vi.spyOn(memoryOfWasm(), "grow");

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
])("of %i bytes it is what databases on disk have", (length, expected) => {
  expect(checksum(bytes, 0, length, 7)).toBe(expected);
});

test("none of them made WebAssembly's memory grow, which would cost all compiled code", () => {
  expect(grow).not.toHaveBeenCalled();
});

/** Node's types know of no WebAssembly. */
function memoryOfWasm(): { grow(pages: number): number } {
  const { WebAssembly } = globalThis as unknown as {
    WebAssembly: { Memory: { prototype: { grow(pages: number): number } } };
  };
  return WebAssembly.Memory.prototype;
}
