/** Tests that the inlined Bloom filter is bit-identical to the library implementation. */
import { beforeAll, expect, test } from "vitest";
import { hash32 } from "../../../native-free-engine/base/hash.ts";
import {
  buildFilter,
  createPackageFilter,
  filterHeaderBytes,
  loadFilterPackage,
  mayContain,
  readFilter,
  writeFilter,
} from "../../../native-free-engine/sstable/bloom-filter.ts";
import { randomBytes, seededIntegers } from "../table-fixture.ts";

const hashSeed = 0xabcdef01;

beforeAll(loadFilterPackage);

test("filter bits and lookup results match the library", () => {
  const random = seededIntegers(42);
  for (const count of [1, 2, 3, 10, 257, 3000]) {
    const keys = Array.from({ length: count }, () => randomBytes(random, random(40)));
    const hashes = Int32Array.from(keys, (key) => hash32(key, 0, key.length, hashSeed));
    const inlined = buildFilter(hashes, count, hashSeed);
    const reference = createPackageFilter(count, hashSeed);
    for (const key of keys) reference.add(Buffer.from(key));
    expect(inlined.bits).toEqual(reference._filter.array);
    expect(inlined.bitCount).toBe(reference.size);
    for (let i = 0; i < 2000; i++) {
      const key = keys[i] ?? randomBytes(random, random(40));
      const hash = hash32(key, 0, key.length, hashSeed);
      const answer = mayContain(inlined.bits, inlined.bitCount, inlined.probes, hash);
      expect(answer).toBe(reference.has(Buffer.from(key)));
      if (i < count) expect(answer).toBe(true);
    }
  }
});

test("the false positive rate is about 1%", () => {
  const count = 10_000;
  const key = new Uint8Array(8);
  const hashOf = (i: number): number => {
    key[0] = i;
    key[1] = i >>> 8;
    key[2] = i >>> 16;
    return hash32(key, 0, 8, hashSeed);
  };
  const filter = buildFilter(
    Int32Array.from({ length: count }, (_, i) => hashOf(i)),
    count,
    hashSeed,
  );
  let falsePositives = 0;
  for (let i = count; i < 10 * count; i++) {
    if (mayContain(filter.bits, filter.bitCount, filter.probes, hashOf(i))) falsePositives++;
  }
  expect(falsePositives / (9 * count)).toBeGreaterThan(0.003);
  expect(falsePositives / (9 * count)).toBeLessThan(0.015);
});

test("a filter round-trips, and a malformed filter is rejected", () => {
  const filter = buildFilter(Int32Array.of(1, 2, 3), 3, hashSeed);
  const length = filterHeaderBytes + filter.bits.length;
  const bytes = new Uint8Array(length + 5);
  writeFilter(bytes, 5, filter);
  expect(readFilter(bytes, 5, length)).toEqual(filter);
  for (let short = 0; short < length; short++) {
    expect(readFilter(bytes, 5, short)).toBeTypeOf("string");
  }
  bytes[5 + 4] = 0;
  expect(readFilter(bytes, 5, length)).toBeTypeOf("string");
});
