/** Tests that the engine's Bloom filter probe agrees with bloom-filters, and the stored format. */
import { beforeAll, expect, test } from "vitest";
import { hash32 } from "../../../native-free-engine/base/hash.ts";
import {
  buildFilter,
  filterHeaderBytes,
  importFilter,
  loadFilterPackage,
  mayContain,
  readFilter,
  writeFilter,
} from "../../../native-free-engine/sstable/bloom-filter.ts";
import { randomBytes, seededIntegers } from "../table-fixture.ts";

const hashSeed = 0xabcdef01;

beforeAll(loadFilterPackage);

test("mayContain agrees with the package's has", () => {
  const random = seededIntegers(42);
  for (const count of [1, 2, 3, 10, 257, 3000]) {
    const keys = Array.from({ length: count }, () => randomBytes(random, random(40)));
    const hashes = Int32Array.from(keys, (key) => hash32(key, 0, key.length, hashSeed));
    const filter = buildFilter(hashes, count);
    const packageHas = importFilter(filter);
    for (let i = 0; i < 2000; i++) {
      const key = keys[i] ?? randomBytes(random, random(40));
      const hash = hash32(key, 0, key.length, hashSeed);
      const answer = mayContain(filter.bits, filter.bitCount, filter.probes, hash);
      expect(answer).toBe(packageHas(hash));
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
  );
  let falsePositives = 0;
  for (let i = count; i < 10 * count; i++) {
    if (mayContain(filter.bits, filter.bitCount, filter.probes, hashOf(i))) falsePositives++;
  }
  expect(falsePositives / (9 * count)).toBeGreaterThan(0.003);
  expect(falsePositives / (9 * count)).toBeLessThan(0.015);
});

test("a filter round-trips, and a malformed filter is rejected", () => {
  const filter = buildFilter(Int32Array.of(1, 2, 3), 3);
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
