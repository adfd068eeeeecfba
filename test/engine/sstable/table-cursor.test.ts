/**
 * Checks table cursors against an array sorted by key, then newest first, at several cache sizes.
 */
import { beforeAll, describe, expect, test } from "vitest";
import { compare, keyHead } from "../../../native-free-engine/base/bytes.ts";
import { atEnd, atEntry, blocked, type Cursor } from "../../../native-free-engine/base/cursor.ts";
import { hash32, loadHash } from "../../../native-free-engine/base/hash.ts";
import { newLookupResult } from "../../../native-free-engine/base/lookup-result.ts";
import { sized } from "../../support/test-size.ts";
import {
  buildTable,
  dataBytesOf,
  type Entry,
  entry,
  format,
  latestSequence,
  newDisk,
  open,
  randomBytes,
  randomEntries,
  seededIntegers,
  text,
} from "../table-fixture.ts";

beforeAll(async () => {
  await loadHash();
});

function currentEntry(cursor: Cursor): Entry | undefined {
  if (cursor.state === atEnd) return undefined;
  expect(cursor.state).toBe(atEntry);
  const { bytes, kind, sequence, expiry } = cursor;
  const prefix = bytes.slice(cursor.prefixAt, cursor.prefixAt + cursor.prefixLength);
  const suffix = bytes.slice(cursor.suffixAt, cursor.suffixAt + cursor.suffixLength);
  const value = bytes.slice(cursor.valueAt, cursor.valueAt + cursor.valueLength);
  return { key: new Uint8Array([...prefix, ...suffix]), value, kind, sequence, expiry };
}

describe("random moves agree with a sorted array", () => {
  for (let seed = 1; seed <= 12; seed++) {
    test(`seed ${seed}`, async () => {
      const random = seededIntegers(seed);
      const prefix = ["", "abc", "a long common beginning "][seed % 3] ?? "";
      const entries = randomEntries(random, { count: 150, versions: seed % 2 === 0, prefix });
      const disk = newDisk();
      const compression = (["deflate", "none", "values"] as const)[seed % 4] ?? "none";
      const built = buildTable(disk, entries, { compression, blockBytes: 200 + 100 * random(10) });
      const table = open(disk, built, [0, 3000, 1 << 20][random(3)]);
      // Synchronous reads are allowed always (0), at random (1) or never (2).
      const syncReadMode = random(3);
      const commonPrefixLength = random(prefix.length + 1);
      const cursor = table.cursor({
        commonPrefixLength,
        allowsSyncRead: () => syncReadMode === 0 || (syncReadMode === 1 && random(2) > 0),
      });
      let at = -1;
      for (let step = 0; step < sized({ short: 200, long: 600 }); step++) {
        at = moveRandomly(cursor, entries, at, random);
        while ((cursor.state as number) === blocked) await cursor.load();
        const expected = entries[at];
        expect(currentEntry(cursor)).toEqual(expected);
        if (expected === undefined) at = -1;
        else
          expect(cursor.head).toBe(
            keyHead(expected.key, commonPrefixLength, expected.key.length - commonPrefixLength),
          );
      }
      cursor.close();
      table.release();
    });
  }
});

/**
 * Moves the cursor at random from index `at` and returns its expected index in `entries`. The index
 * is out of bounds if the cursor moved past either end.
 */
function moveRandomly(
  cursor: Cursor,
  entries: readonly Entry[],
  at: number,
  random: (below: number) => number,
): number {
  const near = entries[random(entries.length)]?.key ?? text("");
  const shorter = near.slice(0, random(near.length + 1));
  const key = random(3) === 0 ? randomBytes(random, random(9)) : random(2) === 0 ? near : shorter;
  const padded = new Uint8Array([9, ...key, 9]);
  switch (random(12)) {
    case 0:
      cursor.first();
      return 0;
    case 1:
      cursor.last();
      return entries.length - 1;
    case 2: {
      cursor.seek(padded, 1, key.length);
      padded.fill(0);
      const found = entries.findIndex((one) => compare(one.key, key) >= 0);
      return found === -1 ? entries.length : found;
    }
    case 3: {
      cursor.seekBelow(padded, 1, key.length, true);
      padded.fill(0);
      return entries.findLastIndex((one) => compare(one.key, key) <= 0);
    }
    case 4: {
      cursor.seekBelow(padded, 1, key.length, false);
      padded.fill(0);
      return entries.findLastIndex((one) => compare(one.key, key) < 0);
    }
    case 5:
    case 6:
    case 7:
      cursor.previous();
      return at === -1 ? -1 : at - 1;
    default:
      cursor.next();
      return at === -1 ? -1 : at + 1;
  }
}

function manyEntries(count: number): Entry[] {
  const value = new Uint8Array(100);
  const entries: Entry[] = [];
  for (let i = 0; i < count; i++) entries.push(entry(String(i).padStart(10, "0"), value));
  return entries;
}

describe("readahead", () => {
  test("takes few reads for a long scan, in both directions", () => {
    const disk = newDisk();
    const entries = manyEntries(8000);
    const built = buildTable(disk, entries, { blockBytes: 4096 });
    const table = open(disk, built, 0);
    for (const forward of [true, false]) {
      const before = disk.reads;
      const cursor = table.cursor({ commonPrefixLength: 0, allowsSyncRead: () => true });
      let seen = 0;
      if (forward) for (cursor.first(); cursor.state === atEntry; cursor.next()) seen++;
      else for (cursor.last(); cursor.state === atEntry; cursor.previous()) seen++;
      cursor.close();
      expect(seen).toBe(8000);
      // The table has 220 blocks of 4 KiB. Readahead fetches 1, 2, 4, 8, 16 and then about 31
      // blocks per read, so fewer than 15 reads are needed.
      expect(disk.reads - before).toBeLessThan(15);
    }
    table.release();
  });

  test("does not evict blocks cached by point lookups", () => {
    const disk = newDisk();
    const built = buildTable(disk, manyEntries(8000), { blockBytes: 4096 });
    const table = open(disk, built, 16 << 10);
    const cursor = table.cursor({ commonPrefixLength: 0, allowsSyncRead: () => true });
    const key = text("0000000000");
    const hash = hash32(key, 0, key.length, format.hashSeed);
    const find = (mayRead: boolean) =>
      table.find(key, 0, key.length, hash, latestSequence, newLookupResult(), mayRead);
    expect(find(true)).toBe(1);
    for (cursor.first(); cursor.state === atEntry; cursor.next());
    cursor.close();
    expect(find(false)).toBe(1);
    table.release();
  });

  test("returns values that stay valid after cursor moves and cache evictions", () => {
    const disk = newDisk();
    const entries = randomEntries(seededIntegers(21), { count: 400, versions: false });
    const table = open(disk, buildTable(disk, entries), 1 << 12);
    const views: Uint8Array[] = [];
    for (let round = 0; round < 2; round++) {
      const cursor = table.cursor({ commonPrefixLength: 0, allowsSyncRead: () => true });
      for (cursor.first(); cursor.state === atEntry; cursor.next()) {
        const at = cursor.valueAt;
        views.push(cursor.bytes.subarray(at, at + cursor.valueLength));
      }
      cursor.close();
    }
    views.forEach((view, i) => {
      expect(compare(view, entries[i % entries.length]?.value ?? text("none"))).toBe(0);
    });
    table.release();
  });
});

test("a cursor closed during a load releases its table when the load completes", async () => {
  const disk = newDisk();
  const table = open(disk, buildTable(disk, [entry("a"), entry("b")]));
  const cursor = table.cursor({ commonPrefixLength: 0, allowsSyncRead: () => false });
  cursor.first();
  expect(cursor.state).toBe(blocked);
  const loading = cursor.load();
  cursor.close();
  table.release();
  // Check that the pending load keeps the table open: retain() throws on a closed table.
  table.retain();
  table.release();
  await loading;
  expect(cursor.state).toBe(atEnd);
  expect(() => table.retain()).toThrow("closed");
});

test("a scan returns the entries before a corrupt block, then reports its file and offset", () => {
  const disk = newDisk();
  const entries = manyEntries(100);
  const built = buildTable(disk, entries, { blockBytes: 1024 });
  const file = disk.bytesOf(`/db/000007.sst`).slice();
  const middle = Math.floor(dataBytesOf(built) / 2);
  file[middle] = (file[middle] ?? 0) ^ 4;
  disk.replace("/db/000007.sst", file);
  const table = open(disk, built, 0);
  const cursor = table.cursor({ commonPrefixLength: 0, allowsSyncRead: () => true });
  let seen = 0;
  const scan = () => {
    for (cursor.first(); cursor.state === atEntry; cursor.next()) seen++;
  };
  expect(scan).toThrow(/000007\.sst at byte \d+: block checksum does not match/);
  expect(seen).toBeGreaterThan(20);
  cursor.close();
  table.release();
});
