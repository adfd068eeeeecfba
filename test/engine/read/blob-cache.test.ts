/** Tests the hash tables of the blob cache. */
import { expect, test } from "vitest";
import { cacheBytesMax } from "../../../native-free-engine/base/limits.ts";
import { BlobCache } from "../../../native-free-engine/read/blob-cache.ts";
import { BlockCache } from "../../../native-free-engine/sstable/block-cache.ts";

const valueBytes = 1024;
const valuesPerFile = 16_000;

function referenceOf(i: number) {
  const recordBytes = valueBytes + 9;
  const offset = (i % valuesPerFile) * recordBytes;
  return { number: 1 + Math.floor(i / valuesPerFile), offset, recordBytes, valueBytes };
}

test("a large cache starts with a small table", () => {
  const before = process.memoryUsage().arrayBuffers;
  const blobs = new BlobCache(new BlockCache(cacheBytesMax));
  blobs.onRead(referenceOf(0), new Uint8Array(valueBytes));
  expect(blobs.borrow(referenceOf(0))).toHaveLength(valueBytes);
  expect(process.memoryUsage().arrayBuffers - before).toBeLessThan(8 << 20);
});

test("a large cache adds a table as it fills, for values whose first slot is taken", () => {
  const count = 20_000;
  const cache = new BlockCache(cacheBytesMax);
  const blobs = new BlobCache(cache);
  const value = Buffer.alloc(valueBytes);
  const readAll = (): number => {
    let hits = 0;
    for (let i = 0; i < count; i++) {
      value.writeUInt32LE(i);
      blobs.onRead(referenceOf(i), value);
      const cached = blobs.borrow(referenceOf(i));
      if (cached === undefined) continue;
      if (!value.equals(cached)) throw new Error(`value ${i} is wrong`);
      hits++;
    }
    return hits;
  };
  const hitsWithOneTable = readAll();
  const block = new Uint8Array(1 << 20);
  const slots = new Int32Array(128);
  for (const i of slots.keys()) cache.insert(slots, i, block, 0, block.length);
  const hits = readAll();
  expect(count - hits).toBeLessThan((count - hitsWithOneTable) / 10);
  // No value is cached twice.
  expect(cache.usedBytes).toBe(hits * valueBytes + slots.length * block.length);
});
