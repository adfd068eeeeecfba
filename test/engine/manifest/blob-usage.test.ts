/** Tests that a version's blob usage is derived from the previous version and the edit. */
import { expect, test } from "vitest";
import { blobUsage } from "../../../native-free-engine/blob/usage.ts";
import { byNumber } from "../../../native-free-engine/blob/usage-update.ts";
import {
  applyEdit,
  emptyVersion,
  estimateUncompressedBytes,
  liveBlobFiles,
} from "../../../native-free-engine/manifest/version.ts";
import { pick, randomFrom, seed } from "../../support/random.ts";
import { fakeTable, versionOf } from "../version-fixture.ts";

test("the usage after random edits equals the sum over all tables", () => {
  const random = randomFrom(seed);
  let version = emptyVersion;
  let number = 0;
  const newTable = () => {
    number += 1;
    const blobFiles = Array.from({ length: 20 }, (_, i) => (number >> 1) + i + 1)
      .filter(() => random() < 0.3)
      .map((file) => ({ number: file, bytes: 1000 * file, referencedBytes: 1 + pick(random, 99) }));
    return fakeTable(number, `${number}`, `${number}`, blobFiles.length > 0 ? { blobFiles } : {});
  };
  for (let edit = 0; edit < 300; edit++) {
    const chosen = version.levels
      .flatMap((tables, level) => tables.map((table) => ({ level, table })))
      .filter(() => random() < 0.3);
    const moved = chosen.filter(() => random() < 0.3).map(({ table }) => table);
    const tables = [...moved, ...Array.from({ length: pick(random, 4) }, newTable)];
    version = applyEdit(version, {
      added: tables.map((table) => ({ level: pick(random, 3), table })),
      removed: chosen.map(({ level, table }) => ({ level, number: table.number })),
    });
    if (random() < 0.1) continue;
    const expected = [...blobUsage(version.levels.flat()).values()].sort(byNumber);
    expect(liveBlobFiles(version), `seed ${seed}`).toEqual(expected);
  }
});

test("an edit does not read the blob files of the tables that it keeps or moves", () => {
  let reads = 0;
  const file = {
    number: 1,
    bytes: 900,
    get referencedBytes() {
      reads += 1;
      return 100;
    },
  };
  const [kept, moved] = [2, 3].map((n) => fakeTable(n, `${n}`, `${n}`, { blobFiles: [file] }));
  const before = versionOf([], [kept!, moved!]);
  liveBlobFiles(before);
  const bytes = estimateUncompressedBytes(before);
  reads = 0;
  const own = { number: 4, bytes: 50, referencedBytes: 50 };
  const after = applyEdit(before, {
    added: [
      { level: 0, table: fakeTable(4, "a", "z", { blobFiles: [own] }) },
      { level: 2, table: moved! },
    ],
    removed: [{ level: 1, number: 3 }],
  });
  expect(liveBlobFiles(after)).toEqual([{ number: 1, bytes: 900, referencedBytes: 200 }, own]);
  expect(estimateUncompressedBytes(after)).toBe(bytes);
  expect(reads).toBe(0);
});
