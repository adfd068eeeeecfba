/** Tests which blocks the copier of damaged tables keeps, and what it reports about the others. */
import { expect, test } from "vitest";
import { readWholeFile } from "../../../native-free-engine/env/disk.ts";
import { copyTable } from "../../../native-free-engine/sstable/copy-table.ts";
import { decodeBlocks } from "../../../native-free-engine/sstable/intact-blocks.ts";
import { decodeMetadataFromFile } from "../../../native-free-engine/sstable/metadata.ts";
import { TableWriter } from "../../../native-free-engine/sstable/writer.ts";
import { buildTable, entry, format, newDisk, number, path } from "../table-fixture.ts";

const target = "/db/000008.sst";

/** Yields one block for each key. Corrupts the first block if `isDamaged` is set. */
function blocksOf(keys: readonly string[], isDamaged = false) {
  const disk = newDisk();
  buildTable(
    disk,
    keys.map((key) => entry(key, new Uint8Array(format.blockBytes))),
  );
  const bytes = readWholeFile(disk, path);
  if (isDamaged) bytes[20]! ^= 1;
  return decodeBlocks(bytes, number, decodeMetadataFromFile(bytes, number));
}

async function copy(blocks: Parameters<typeof copyTable>[0]) {
  const disk = newDisk();
  const writer = new TableWriter({ disk, path: target, number: 8, format });
  const { output, regions } = await copyTable(blocks, writer, {
    sequences: { min: 3, max: 900 },
    replaceBlob: () => "reference",
  });
  const firstKeys = regions.map(({ keys }) => keys && Buffer.from(keys.first).toString());
  return { entries: output?.entries, firstKeys, files: disk.files() };
}

test("a damaged block is skipped, and the later blocks are copied", async () => {
  expect(await copy(blocksOf(["a", "b", "c"], true))).toEqual({
    entries: 2,
    firstKeys: [undefined, "b", "c"],
    files: [target],
  });
});

test("an intact block whose keys are out of order is skipped", async () => {
  function* blocks() {
    yield* blocksOf(["b"]);
    yield* blocksOf(["a", "c"]);
  }
  expect(await copy(blocks())).toMatchObject({ entries: 2, firstKeys: ["b", undefined, "c"] });
});

test("a table without an intact block leaves no file", async () => {
  expect(await copy(blocksOf(["a"], true))).toEqual({
    entries: undefined,
    firstKeys: [undefined],
    files: [],
  });
});
