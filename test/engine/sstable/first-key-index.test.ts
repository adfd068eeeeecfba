/** Checks the key index against a linear search. */
import { describe, expect, test } from "vitest";
import { compare } from "../../../native-free-engine/base/bytes.ts";
import {
  encodeKeyIndex,
  FirstKeyIndex,
} from "../../../native-free-engine/sstable/first-key-index.ts";
import { randomBytes, seededIntegers, text } from "../table-fixture.ts";

describe("floor finds the last key at or below the target", () => {
  for (let seed = 1; seed <= 30; seed++) {
    test(`seed ${seed}`, () => {
      const random = seededIntegers(seed);
      const prefix = ["", "k", "common/prefix/"][seed % 3] ?? "";
      const count = [0, 1, 2, 40, 200][seed % 5] ?? 0;
      // Only some keys share each of these, so a search skips them in its later steps.
      const groups = ["", "user/", "user/0000/", "user/0001/", "zone/europe/"];
      const keys: Uint8Array[] = [];
      for (let i = 0; i < count; i++) {
        // Repeated bytes and zeros produce keys with equal leading bytes.
        const rest = random(2) === 0 ? new Uint8Array(random(9)) : randomBytes(random, random(9));
        keys.push(new Uint8Array([...text(prefix + groups[random(groups.length)]), ...rest]));
      }
      keys.sort(compare);
      const index = FirstKeyIndex.of(keys);
      expect(index.count).toBe(keys.length);
      for (let i = 0; i < keys.length; i++) expect(index.key(i)).toEqual(keys[i]);
      for (let probe = 0; probe < 300; probe++) {
        const base = keys[random(Math.max(1, count))] ?? text(prefix);
        const cut = base.slice(0, random(base.length + 1));
        const key = new Uint8Array([...cut, ...randomBytes(random, random(3))]);
        const padded = new Uint8Array([7, 7, ...key, 7]);
        const expected = keys.findLastIndex((one) => compare(one, key) <= 0);
        expect(index.floor(padded, 2, key.length)).toBe(expected);
      }
    });
  }
});

test("a malformed index is rejected", () => {
  const good = encodeKeyIndex([text("aa"), text("ab"), text("b")]);
  expect(FirstKeyIndex.read(good, 0, good.length)).toBeInstanceOf(FirstKeyIndex);
  for (let length = 0; length < good.length; length++) {
    expect(FirstKeyIndex.read(good, 0, length)).toBeTypeOf("string");
  }
  const bad = good.slice();
  bad[12] = 200;
  expect(FirstKeyIndex.read(bad, 0, bad.length)).toBeTypeOf("string");
});
