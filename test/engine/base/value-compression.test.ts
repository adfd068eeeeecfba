/** Tests that decompression, which copies bytes as doubles, preserves every bit pattern. */
import { expect, test } from "vitest";
import {
  compressValue,
  decompressValue,
  indexDictionary,
  rawBuffer,
} from "../../../native-free-engine/base/value-compression.ts";

test.each([
  ["a signalling NaN", "010203040506f17f"],
  ["a negative quiet NaN", "010203040506ffff"],
  ["negative zero", "0000000000000080"],
  ["a subnormal number", "0102030405060000"],
])("the bytes of %s survive at every match distance", (_, hex) => {
  const noDictionary = { at: 0, end: 0, isUsed: false };
  const pattern = Buffer.from(`${hex}1112131415161718`, "hex");
  for (let distance = 1; distance <= pattern.length; distance++) {
    const value = Buffer.alloc(201, pattern.subarray(0, distance));
    rawBuffer.set(value);
    indexDictionary(noDictionary);
    const packedEnd = compressValue(0, value.length, noDictionary, 0);
    rawBuffer.fill(0xaa);
    const end = decompressValue(0, packedEnd, noDictionary, 0);
    expect(Buffer.from(rawBuffer.subarray(0, end))).toEqual(value);
  }
});
