import { expect, test } from "vitest";
import { copyWords } from "../../../native-free-engine/sstable/word-copy.ts";

test("a copy keeps every bit, also of a signalling NaN, and changes no byte outside its range", () => {
  const signallingNaN = [1, 0, 0, 0, 0, 0, 0xf0, 0x7f];
  const source = Uint8Array.from({ length: 2100 }, (_, i) => signallingNaN[i % 9] ?? i);
  for (const length of [0, 1, 7, 8, 9, 16, 100, 2048, 2049]) {
    for (let from = 0; from < 9; from++) {
      const target = new Uint8Array(length + 11);
      copyWords(new DataView(source.buffer), from, new DataView(target.buffer), 3, length);
      const expected = new Uint8Array(length + 11);
      expected.set(source.subarray(from, from + length), 3);
      expect(Buffer.compare(target, expected), `${length} bytes from ${from}`).toBe(0);
    }
  }
});
