/** Verifies the checksums of a live table. Opens the file again and bypasses the block cache. */
import { tablePath } from "../base/file-names.ts";
import { locationSeed } from "../base/hash.ts";
import type { EngineComponents } from "../components.ts";
import { BlockReader } from "../sstable/block-reader.ts";
import { validateBlock } from "../sstable/format.ts";
import { openTableFile, readMetadataAsync, tableReadError } from "../sstable/metadata.ts";
import { checkAgainstManifest } from "../sstable/table.ts";
import type { TableInfo } from "../sstable/table-info.ts";

const readBytes = 256 << 10;

/** Rejects with CORRUPTION or IO on the first problem. Awaits `onRead` after each read. */
export async function scrubTable(
  { disk, directory, cache, tableCache }: EngineComponents,
  info: TableInfo,
  onRead: (bytes: number) => Promise<void>,
): Promise<void> {
  const { number } = info;
  const path = tablePath(directory, number);
  const file = openTableFile(disk, path, number);
  try {
    const metadata = await readMetadataAsync(file, number);
    checkAgainstManifest(metadata, tableCache.tableOptions(info));
    const { offsets } = metadata;
    await onRead(info.bytes - offsets.at(-1)!);
    const reader = new BlockReader({ disk, path, number, cache }, offsets, file);
    for (let first = 0, end = 1; first < reader.blockCount; first = end++) {
      const start = offsets[first]!;
      while (end < reader.blockCount && offsets[end + 1]! - start <= readBytes) end++;
      const { bytes } = await reader.readRangeAsync(first, end);
      for (let block = first; block < end; block++) {
        const at = offsets[block]!;
        const length = offsets[block + 1]! - at;
        const problem = validateBlock(bytes, at - start, length, locationSeed(number, at));
        if (problem !== undefined) throw reader.corruptionError(block, problem);
      }
      await onRead(offsets[end]! - start);
    }
  } catch (cause) {
    throw tableReadError(number, 0, cause);
  } finally {
    file.closeSync();
  }
}
