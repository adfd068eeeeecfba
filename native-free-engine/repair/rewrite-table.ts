/** Copies the readable entries of a live table to a new table, and finds the lost key ranges. */
import { compare, successorKey } from "../base/bytes.ts";
import { tablePath } from "../base/file-names.ts";
import { blobUsage } from "../blob/usage.ts";
import type { EngineComponents } from "../components.ts";
import { undefinedIfCorrupt } from "../errors.ts";
import { estimateUncompressedBytes } from "../manifest/version.ts";
import { tableFormatFor } from "../options.ts";
import { copyTable } from "../sstable/copy-table.ts";
import { decodeBlocks } from "../sstable/intact-blocks.ts";
import { decodeMetadataFromFile } from "../sstable/metadata.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import { TableWriter } from "../sstable/writer.ts";
import type { DamagedBlobFiles } from "./damaged-blob-files.ts";
import type { LostRange } from "./lost-range.ts";
import { readDamagedTable } from "./read-damaged-file.ts";

interface RewriteJob {
  readonly table: TableInfo;
  readonly level: number;
  /** File number of the new table. */
  readonly number: number;
  readonly damagedBlobs: DamagedBlobFiles;
  shouldDrop(key: Uint8Array): boolean;
  /** Sleeps, or only yields to the event loop. Rejects to cancel the job. */
  pause(ms?: number): Promise<void>;
}

interface RewrittenTable {
  /** Undefined if no entry remains. */
  readonly output: TableInfo | undefined;
  readonly lostRanges: readonly LostRange[];
}

/** Bytes to checksum in the search for one compressed block, which takes quadratic time. */
const searchBytesMax = 1 << 30;

export async function rewriteTable(
  components: EngineComponents,
  { table, level, number, damagedBlobs, shouldDrop, pause }: RewriteJob,
): Promise<RewrittenTable> {
  const { disk, directory, settings, tree } = components;
  const { hashSeed } = components.identity;
  const bytes = await readDamagedTable(disk, tablePath(directory, table.number), pause);
  const metadata = undefinedIfCorrupt(() => decodeMetadataFromFile(bytes, table.number));
  const end = successorKey(table.largest);
  let gte = table.smallest;
  // The file was overwritten with a table of another database.
  if (metadata !== undefined && metadata.hashSeed !== hashSeed)
    return { output: undefined, lostRanges: [{ gte, lt: end, filter: undefined }] };

  const databaseBytes = estimateUncompressedBytes(tree.tableSet.version);
  const blobFiles = blobUsage([table]);
  const writer = new TableWriter({
    disk,
    path: tablePath(directory, number),
    number,
    format: tableFormatFor(settings, { hashSeed, level, databaseBytes }),
    // A table with damaged properties may refer to a missing file. A later read reports that file.
    blobFileBytes: (file) => blobFiles.get(file)?.bytes ?? 1,
  });
  const blocks = decodeBlocks(bytes, table.number, metadata, searchBytesMax);
  const relocates = damagedBlobs.areReferencedBy(table);
  const { output, regions } = await copyTable(blocks, writer, {
    sequences: { min: table.minSequence, max: table.maxSequence },
    largestKey: table.largest,
    replaceBlob: (key, reference) =>
      relocates ? damagedBlobs.replace(key, reference) : "reference",
    shouldDrop,
    pause,
  });
  const filter = metadata?.filter;
  const lostRanges: LostRange[] = [];
  let previousEnd = 0;
  for (const { from, to, keys } of regions) {
    if (keys === undefined) continue;
    if (from > previousEnd) lostRanges.push({ gte, lt: keys.first, filter });
    previousEnd = to;
    // All versions of a key are in one block, so a gap can only start after the block's last key.
    gte = successorKey(keys.last);
  }
  if (compare(gte, end) < 0) lostRanges.push({ gte, lt: end, filter });
  return { output, lostRanges };
}
