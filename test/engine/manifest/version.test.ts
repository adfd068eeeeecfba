/** Tests that a version edit either preserves all level invariants or is rejected with a reason. */
import { describe, expect, test } from "vitest";
import { compare } from "../../../native-free-engine/base/bytes.ts";
import { levelCount } from "../../../native-free-engine/base/limits.ts";
import {
  applyEdit,
  emptyVersion,
  overlappingTables,
  overlaps,
  sortedRunsOf,
  totalTableBytes,
  tryApplyEdit,
  type VersionEdit,
} from "../../../native-free-engine/manifest/version.ts";
import type { TableInfo } from "../../../native-free-engine/sstable/table-info.ts";
import { pick, randomFrom, seed } from "../../support/random.ts";
import { fakeTable, fileNumbers, key, versionOf } from "../version-fixture.ts";

function rejectionReason(version: typeof emptyVersion, edit: Partial<VersionEdit>): string {
  const edited = tryApplyEdit(version, { added: [], removed: [], ...edit });
  return typeof edited === "string" ? edited : "accepted";
}

describe("an edit", () => {
  test("orders level 0 by age and deeper levels by key", () => {
    const version = versionOf(
      [fakeTable(9, "a", "z"), fakeTable(11, "a", "c"), fakeTable(10, "b", "y")],
      [fakeTable(3, "m", "p"), fakeTable(5, "a", "c"), fakeTable(4, "d", "d")],
    );
    expect(version.levels.map(fileNumbers).slice(0, 2)).toEqual([
      [11, 10, 9],
      [5, 4, 3],
    ]);
    expect(version.levels).toHaveLength(levelCount);
  });

  test("does not modify the base version", () => {
    const before = versionOf([], [fakeTable(1, "a", "b")]);
    const added = [{ level: 1, table: fakeTable(2, "c", "d") }];
    const after = applyEdit(before, { added, removed: [{ level: 1, number: 1 }] });
    expect(fileNumbers(before.levels[1]!)).toEqual([1]);
    expect(fileNumbers(after.levels[1]!)).toEqual([2]);
    expect(emptyVersion.levels.flat()).toEqual([]);
  });

  test("may move a table from one level to the next", () => {
    const table = fakeTable(1, "a", "b");
    const edit = { added: [{ level: 2, table }], removed: [{ level: 1, number: 1 }] };
    const { levels } = applyEdit(versionOf([], [table]), edit);
    expect([levels[1], levels[2]]).toEqual([[], [table]]);
  });

  test("is rejected if it removes a table that is not in the level", () => {
    const version = versionOf([fakeTable(1, "a", "b")]);
    const what = "the edit removes table 2, which is not at level 0";
    expect(rejectionReason(version, { removed: [{ level: 0, number: 2 }] })).toBe(what);
    expect(rejectionReason(version, { removed: [{ level: 1, number: 1 }] })).toMatch(
      /not at level 1/,
    );
  });

  test("is rejected if it adds a table that exists in any level", () => {
    const duplicate = fakeTable(1, "x", "y");
    const version = versionOf([fakeTable(1, "a", "b")]);
    expect(rejectionReason(version, { added: [{ level: 3, table: duplicate }] })).toMatch(
      /adds table 1/,
    );
    const added = [
      { level: 1, table: duplicate },
      { level: 2, table: duplicate },
    ];
    expect(rejectionReason(emptyVersion, { added })).toMatch(/adds table 1/);
  });

  test("is rejected if tables below level 0 would overlap", () => {
    const version = versionOf([], [fakeTable(1, "a", "c"), fakeTable(2, "f", "h")]);
    for (const [smallest, largest] of [
      ["c", "d"],
      ["d", "f"],
      ["b", "b"],
      ["", "zz"],
    ] as const) {
      const added = [{ level: 1, table: fakeTable(3, smallest, largest) }];
      expect(rejectionReason(version, { added })).toMatch(/tables \d and \d overlap at level 1/);
      expect(rejectionReason(version, { added: [{ level: 0, table: added[0]!.table }] })).toBe(
        "accepted",
      );
    }
    const added = [{ level: 1, table: fakeTable(3, "d", "e") }];
    expect(rejectionReason(version, { added })).toBe("accepted");
  });

  test("is rejected if it names a nonexistent level", () => {
    for (const level of [-1, levelCount, 1.5]) {
      expect(rejectionReason(emptyVersion, { removed: [{ level, number: 1 }] })).toMatch(
        /no level/,
      );
    }
  });

  test("that is invalid makes applyEdit throw", () => {
    const edit = { added: [], removed: [{ level: 0, number: 7 }] };
    expect(() => applyEdit(emptyVersion, edit)).toThrow("removes table 7");
  });
});

describe("ranges", () => {
  /** Generates disjoint tables, some of which contain a single key. */
  function randomLevel(random: () => number): TableInfo[] {
    const tables: TableInfo[] = [];
    for (let at = pick(random, 30); at < 970; at += 1 + pick(random, 40)) {
      const end = at + pick(random, 25);
      tables.push(fakeTable(tables.length + 1, digits(at), digits(end)));
      at = end;
    }
    return tables;
  }

  test("select the same tables as a linear search", () => {
    const random = randomFrom(seed);
    for (let round = 0; round < 300; round++) {
      const tables = randomLevel(random).slice(0, pick(random, 30));
      const from = pick(random, 1000);
      const smallest = pick(random, 8) === 0 ? undefined : key(digits(from));
      const largest = pick(random, 8) === 0 ? undefined : key(digits(from + pick(random, 200)));
      const bounds = { smallest, largest };
      const expected = tables.filter((table) => overlaps(table, bounds));
      const found = overlappingTables(tables, { smallest, largest });
      expect(fileNumbers(found), `seed ${seed}, round ${round}`).toEqual(fileNumbers(expected));
    }
  });

  test("have inclusive bounds", () => {
    const table = fakeTable(1, "d", "f");
    expect(overlaps(table, { smallest: key("f"), largest: key("k") })).toBe(true);
    expect(overlaps(table, { smallest: key("a"), largest: key("d") })).toBe(true);
    expect(overlaps(table, { smallest: key("f\0") })).toBe(false);
    expect(overlaps(table, { largest: key("c\xff") })).toBe(false);
    expect(overlaps(table, {})).toBe(true);
  });

  test("with reversed bounds select no tables", () => {
    const tables = [fakeTable(1, "a", "b"), fakeTable(2, "x", "y")];
    expect(overlappingTables(tables, { smallest: key("m"), largest: key("c") })).toEqual([]);
  });
});

test("a version keeps its invariants and matches a model through random edits", () => {
  const random = randomFrom(seed);
  const model = new Map<number, number>();
  let version = emptyVersion;
  for (let number = 1; number <= 2000; number++) {
    const from = pick(random, 9000);
    const table = fakeTable(number, String(from + 1000), String(from + 1000 + pick(random, 40)));
    const level = pick(random, 4);
    const toRemove = [...model].filter(() => random() < 2 / (model.size + 1));
    const removed = toRemove.map(([old, at]) => ({ level: at, number: old }));
    const edited = tryApplyEdit(version, { added: [{ level, table }], removed });
    const remaining = version.levels[level]!.filter(
      (other) => !toRemove.some(([n]) => n === other.number),
    );
    const hasOverlap = level > 0 && remaining.some((other) => overlaps(other, table));
    expect(typeof edited, `seed ${seed}, table ${number}`).toBe(hasOverlap ? "string" : "object");
    if (typeof edited === "string") continue;
    version = edited;
    for (const [old] of toRemove) model.delete(old);
    model.set(number, level);
  }
  const listed = version.levels.flatMap((tables, level) =>
    fileNumbers(tables).map((number) => [number, level] as const),
  );
  expect(new Map(listed)).toEqual(new Map(model));
  for (const tables of version.levels.slice(1)) {
    for (let i = 1; i < tables.length; i++) {
      expect(compare(tables[i - 1]!.largest, tables[i]!.smallest)).toBeLessThan(0);
    }
  }
  expect(totalTableBytes(version.levels[1]!)).toBe(1000 * version.levels[1]!.length);
});

function digits(value: number): string {
  return String(value).padStart(4, "0");
}

test("a level 0 table is in a newer sorted run than each older table that it overlaps", () => {
  const level0 = [
    fakeTable(2, "n", "z"),
    fakeTable(3, "a", "f"),
    fakeTable(4, "f", "h"),
    fakeTable(5, "h", "n"),
    fakeTable(6, "x", "y"),
    fakeTable(7, "g", "g"),
  ];
  const runs = sortedRunsOf(versionOf(level0, [], [fakeTable(1, "a", "z")]));
  expect(runs.map(fileNumbers)).toEqual([[7, 5], [4, 6], [3, 2], [1]]);
});
