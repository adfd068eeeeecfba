/** Tests the limit on open tables. */
import { expect, test, vi } from "vitest";
import { openTablesMax } from "../../../native-free-engine/base/limits.ts";
import { TableCache, type TableHandle } from "../../../native-free-engine/manifest/table-set.ts";
import { BlockCache } from "../../../native-free-engine/sstable/block-cache.ts";
import { MemoryDisk } from "../../support/memory-disk/disk.ts";

const tableBytes = 1024;

test.each([
  { bytes: 2 * tableBytes, fitting: openTablesMax },
  { bytes: tableBytes / 4, fitting: 4 * openTablesMax },
])("the least recently used tables close above $fitting tables of $bytes bytes", (sizes) => {
  const deps = { disk: new MemoryDisk(), directory: "/db", hashSeed: 7, cache: new BlockCache(0) };
  const cache = new TableCache({ ...deps, tableBytes });
  const closed: number[] = [];
  const openTable = (lastAccess: number): void => {
    const closeTable = () => closed.push(lastAccess);
    // `trackOpen` uses only these members.
    const handle = { info: { bytes: sizes.bytes }, lastAccess, closeTable };
    cache.trackOpen(handle as unknown as TableHandle);
  };
  for (let i = 0; i < sizes.fitting; i++) openTable(i);
  expect(closed).toEqual([]);
  openTable(sizes.fitting);
  openTable(sizes.fitting + 1);
  expect(closed).toEqual(Array.from({ length: openTablesMax / 8 }, (_, i) => i));
});

test("more tables stay open while their indexes and filters fit in half of the cache", () => {
  const metadataBytes = 1024;
  const fitting = 4 * openTablesMax;
  const blockCache = new BlockCache(2 * (fitting + 1) * metadataBytes);
  const deps = { disk: new MemoryDisk(), directory: "/db", hashSeed: 7, cache: blockCache };
  const cache = new TableCache({ ...deps, tableBytes });
  const closeTable = vi.fn(() => blockCache.addMetadataBytes(-metadataBytes));
  const openTable = (lastAccess: number): void => {
    blockCache.addMetadataBytes(metadataBytes);
    const handle = { info: { bytes: tableBytes }, lastAccess, closeTable };
    cache.trackOpen(handle as unknown as TableHandle);
  };
  for (let i = 0; i < fitting; i++) openTable(i);
  expect(closeTable).not.toHaveBeenCalled();
  openTable(fitting);
  expect(closeTable).toHaveBeenCalledTimes(openTablesMax / 8);
});
