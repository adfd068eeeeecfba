import { expect, test } from "vitest";
import {
  flushSplitKeys,
  flushTablesMax,
} from "../../../native-free-engine/compaction/split-keys.ts";
import { fakeTable, key } from "../version-fixture.ts";

/** A partition holds up to four of the fake tables. */
const limits = {
  l0Trigger: 4,
  l0SlowAt: 8,
  l0StopAt: 20,
  baseBytes: 1e9,
  growth: 4,
  tableBytes: 1000,
};

/** Each letter of `previous` is a split key, and each letter of `base` starts a table. */
function splitKeys(previous: string, base: string): string {
  const tables = [...base].map((name, i) => fakeTable(i + 1, name, `${name}~`));
  return Buffer.concat(flushSplitKeys([...previous].map(key), [], tables, limits)).toString();
}

test.each([
  ["a small level has no split keys", "", "abcd", ""],
  ["a large level is divided evenly", "", "abcdefghi", "dg"],
  ["split keys are kept while their partitions fit", "cf", "abcdefghi", "cf"],
  ["a partition that has grown is divided", "c", "abcdefgh", "cf"],
  ["partitions that have shrunk are joined", "cfi", "adijk", "i"],
])("%s", (_name, previous, base, expected) => {
  expect(splitKeys(previous, base)).toBe(expected);
});

test("a flush writes a limited number of tables at any size of the base level", () => {
  const base = Array.from({ length: 2000 }, (_, i) => fakeTable(i + 1, `${1e4 + i}`, `${1e4 + i}`));
  const { length } = flushSplitKeys([], [], base, limits);
  expect(length).toBeLessThan(flushTablesMax);
  expect(length).toBeGreaterThan(flushTablesMax / 4);
});
