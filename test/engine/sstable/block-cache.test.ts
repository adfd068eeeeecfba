/** Tests block cache capacity, eviction and admission. */
import { describe, expect, test } from "vitest";
import { cacheBytesMax } from "../../../native-free-engine/base/limits.ts";
import { BlockCache } from "../../../native-free-engine/sstable/block-cache.ts";
import { seededIntegers } from "../table-fixture.ts";

/** Returns deterministic contents for a block. */
function body(table: number, block: number, length: number): Uint8Array {
  const bytes = new Uint8Array(length);
  for (let i = 0; i < length; i++) bytes[i] = table * 31 + block * 7 + i;
  return bytes;
}

function put(cache: BlockCache, slots: Int32Array, block: number, length: number): void {
  cache.insert(slots, block, body(0, block, length), 0, length);
}

describe("random operations match a map", () => {
  const sizes = [0, 1, 511, 512, 4096, 70_000, 600 << 10, 3 << 20, 11 << 20];
  for (const bytesMax of sizes) {
    test(`${bytesMax} bytes`, () => {
      const random = seededIntegers(bytesMax + 1);
      const cache = new BlockCache(bytesMax);
      const tables = Array.from({ length: 5 }, () => new Int32Array(200));
      const lengths = new Map<string, number>();
      const largest = Math.max(2000, Math.min(bytesMax / 8, 60_000));
      for (let step = 0; step < 1500; step++) {
        const table = random(tables.length);
        const slots = tables[table] ?? new Int32Array(0);
        const block = random(200);
        const slot = slots[block] ?? 0;
        const name = `${table}/${block}`;
        if (slot !== 0) {
          const length = cache.touch(slot);
          expect(length).toBe(lengths.get(name));
          const at = cache.offsetAt(slot);
          const bytes = cache.bytesAt(slot);
          const expected = body(table, block, length);
          expect(Buffer.compare(bytes.subarray(at, at + length), expected), name).toBe(0);
        } else if (random(300) === 0) {
          cache.evictTable(slots);
          expect(slots.every((one) => one === 0)).toBe(true);
        } else {
          const length = 1 + random(random(10) === 0 ? Math.floor(largest) : 5000);
          cache.insert(slots, block, body(table, block, length), 0, length);
          lengths.set(name, length);
        }
        expect(cache.usedBytes).toBeLessThanOrEqual(bytesMax);
      }
      if (bytesMax < 512)
        expect(tables.flatMap((slots) => [...slots]).some((s) => s > 0)).toBe(false);
      for (const slots of tables) cache.evictTable(slots);
      expect(cache.usedBytes).toBe(0);
    });
  }
});

test("eviction keeps recently read blocks", () => {
  const cache = new BlockCache(64 << 10);
  const slots = new Int32Array(1000);
  for (let block = 0; block < 16; block++) put(cache, slots, block, 4096);
  expect(cache.usedBytes).toBe(64 << 10);
  for (let block = 16; block < 1000; block++) {
    for (const hot of [3, 7, 11]) cache.touch(slots[hot] ?? 0);
    put(cache, slots, block, 4096);
  }
  expect([3, 7, 11].map((hot) => (slots[hot] ?? 0) > 0)).toEqual([true, true, true]);
  expect([...slots].filter((slot) => slot > 0).length).toBe(16);
});

test("a block larger than a quarter of the largest chunk is not cached", () => {
  const cache = new BlockCache(64 << 10);
  const slots = new Int32Array(3);
  put(cache, slots, 0, 16 << 10);
  put(cache, slots, 1, (16 << 10) + 1);
  put(cache, slots, 2, 0);
  expect([...slots].map((slot) => slot > 0)).toEqual([true, false, false]);
});

test("hasRoom is true until the clock hand first wraps around", () => {
  const cache = new BlockCache(32 << 10);
  const slots = new Int32Array(20);
  expect(cache.hasRoom).toBe(true);
  for (let block = 0; block < 8; block++) put(cache, slots, block, 4096);
  expect(cache.hasRoom).toBe(true);
  put(cache, slots, 8, 4096);
  expect(cache.hasRoom).toBe(false);
  expect(new BlockCache(0).hasRoom).toBe(false);
});

test("the space of a deleted table is refilled without evicting other blocks", () => {
  const cache = new BlockCache(32 << 10);
  const [kept, deleted, added] = [new Int32Array(5), new Int32Array(5), new Int32Array(5)];
  for (let block = 0; block < 5; block++)
    for (const slots of [kept, deleted]) put(cache, slots, block, 4096);
  expect(cache.hasRoom).toBe(false);
  const keptBefore = [...kept];
  cache.evictTable(deleted);
  for (let block = 0; block < 4; block++) put(cache, added, block, 4096);
  expect(cache.hasRoom).toBe(true);
  expect([...kept]).toEqual(keptBefore);
  expect(cache.usedBytes).toBe(32 << 10);
});

test("the cache halves while table metadata outgrows half of it", () => {
  const bytesMax = 5 << 20;
  const cache = new BlockCache(bytesMax);
  const slots = new Int32Array(2000);
  const source = new Uint8Array(4096);
  const fill = (): number => {
    for (let block = 0; block < slots.length; block++) cache.insert(slots, block, source, 0, 4096);
    expect(4096 * slots.filter((slot) => slot > 0).length).toBe(cache.usedBytes);
    return cache.usedBytes;
  };
  cache.addMetadataBytes(2 << 20);
  expect(fill()).toBe(bytesMax);
  cache.addMetadataBytes(1 << 20);
  expect(cache.usedBytes).toBe(bytesMax / 2);
  cache.addMetadataBytes(-1 << 20);
  expect(fill()).toBe(bytesMax / 2);
  cache.addMetadataBytes(-1 << 20);
  expect(fill()).toBe(bytesMax);
});

test("a full cache admits a block on its second recent miss", () => {
  const cache = new BlockCache(32 << 10);
  const slots = new Int32Array(100);
  const miss = (block: number): boolean => {
    cache.misses++;
    return cache.shouldAdmit(slots, block);
  };
  expect([miss(50), miss(51)]).toEqual([true, true]);
  for (let block = 0; block < 9; block++) put(cache, slots, block, 4096);
  expect([miss(50), miss(51), miss(50)]).toEqual([false, false, true]);
  put(cache, slots, 50, 4096);
  expect(slots[50]).toBeGreaterThan(0);
  // The cache holds 8 blocks and remembers twice as many misses. After 16 misses on other blocks,
  // it has forgotten the miss on block 51 and does not admit that block.
  for (let block = 60; block < 76; block++) expect(miss(block)).toBe(false);
  expect(miss(51)).toBe(false);
});

describe("a large cache", () => {
  const block = new Uint8Array(1 << 20);
  const fill = (cache: BlockCache, slots: Int32Array, from: number, to: number): void => {
    for (let i = from; i < to; i++) cache.insert(slots, i, block, 0, block.length);
  };

  test("allocates memory only for the blocks that it holds", () => {
    const before = process.memoryUsage().arrayBuffers;
    const cache = new BlockCache(cacheBytesMax);
    fill(cache, new Int32Array(4), 0, 4);
    expect(cache.usedBytes).toBe(4 << 20);
    expect(process.memoryUsage().arrayBuffers - before).toBeLessThan(16 << 20);
  });

  test("evicts while it may not grow, and grows again afterwards", () => {
    let mayGrow = false;
    const cache = new BlockCache(cacheBytesMax, { mayGrow: (used) => mayGrow || used < 8 << 20 });
    const slots = new Int32Array(60);
    fill(cache, slots, 0, 30);
    expect(cache.usedBytes).toBe(10 << 20);
    expect(slots[29]).toBeGreaterThan(0);
    mayGrow = true;
    fill(cache, slots, 30, 60);
    expect(cache.usedBytes).toBeGreaterThanOrEqual(30 << 20);
  });

  test("stops prefetching at its prefetch limit, and still admits every block", () => {
    const cache = new BlockCache(cacheBytesMax, { prefetchBytesMax: 2 << 20 });
    const slots = new Int32Array(3);
    fill(cache, slots, 0, 1);
    expect(cache.wantsPrefetch).toBe(true);
    fill(cache, slots, 1, 2);
    expect(cache.wantsPrefetch).toBe(false);
    expect(cache.shouldAdmit(slots, 2)).toBe(true);
  });

  test("spreads a pass over recently read blocks across several inserts", () => {
    const cache = new BlockCache(300 << 20);
    const slots = new Int32Array(400);
    let next = 0;
    for (; cache.hasRoom; next++) fill(cache, slots, next, next + 1);
    for (const slot of slots) if (slot > 0) cache.touch(slot);
    fill(cache, slots, next, next + 1);
    expect(slots[next]).toBe(0);
    fill(cache, slots, next, next + 1);
    expect(slots[next]).toBeGreaterThan(0);
  });
});

test("allocated memory includes the index, and stays after an eviction", () => {
  const cache = new BlockCache(1 << 20);
  const slots = new Int32Array(1);
  expect(cache.allocatedBytes).toBe(0);
  put(cache, slots, 0, 100);
  cache.evictTable(slots);
  expect(cache.allocatedBytes).toBe((512 + 12) << 10);
});
