/** Verifies the checksums of a live table. Opens the file again and bypasses the block cache. */
import { tablePath } from "../base/file-names.ts";
import type { EngineComponents } from "../components.ts";
import { BlockReader } from "../sstable/block-reader.ts";
import { openTableFile, readMetadataAsync, tableReadError } from "../sstable/metadata.ts";
import { checkAgainstManifest } from "../sstable/table.ts";
import type { TableInfo } from "../sstable/table-info.ts";

/**
 * Rejects with CORRUPTION or IO on the first problem. Skips the blocks before `startOffset`. Awaits
 * `onRead` after each read, with the offset at which a later scrub can resume.
 */
export async function scrubTable(
  { disk, directory, cache, tableCache }: EngineComponents,
  info: TableInfo,
  onRead: (bytes: number, nextOffset: number) => Promise<void>,
  startOffset: number,
): Promise<void> {
  const { number } = info;
  const path = tablePath(directory, number);
  const file = openTableFile(disk, path, number);
  try {
    const metadata = await readMetadataAsync(file, number);
    checkAgainstManifest(metadata, tableCache.tableOptions(info));
    const { offsets } = metadata;
    await onRead(info.bytes - offsets.at(-1)!, startOffset);
    const reader = new BlockReader({ disk, path, number, cache }, offsets, file);
    for (const [first, end] of reader.chunks()) {
      if (offsets[end]! <= startOffset) continue;
      const range = await reader.readRangeAsync(first, end);
      for (let block = first; block < end; block++) reader.validate(range, block);
      await onRead(offsets[end]! - offsets[first]!, offsets[end]!);
    }
  } catch (cause) {
    throw tableReadError(number, 0, cause);
  } finally {
    file.closeSync();
  }
}
