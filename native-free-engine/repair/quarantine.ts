/**
 * Builds the manifest edit that replaces damaged tables with copies of their intact blocks.
 *
 * A lost block may have held a tombstone or a newer value for any key in its range. Removing only
 * the block would expose the older values, so older tables are rewritten without those keys. One
 * edit installs all the copies: after a crash, either none or all of them are live.
 *
 * The same edit replaces every table that refers to a damaged blob file (damaged-blob-files.ts).
 *
 * Example: a table in level 1 loses the block with keys g to m, which held a tombstone for h. A
 * table in level 2 has an old value of h, and a value of k. That table is rewritten without h. It
 * keeps k if the damaged table's Bloom filter is intact and rules k out.
 */
import { compare } from "../base/bytes.ts";
import { blobName, tableName } from "../base/file-names.ts";
import { hash32 } from "../base/hash.ts";
import { flushTablesMax } from "../compaction/split-keys.ts";
import type { EngineComponents } from "../components.ts";
import {
  type AddedTable,
  overlaps,
  type RemovedTable,
  type VersionEdit,
} from "../manifest/version.ts";
import { preserveFiles, trimmedSuffix } from "../recovery/lost-directory.ts";
import { loadFilterPackage, mayContain } from "../sstable/bloom-filter.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import { DamagedBlobFiles } from "./damaged-blob-files.ts";
import type { LostRange } from "./lost-range.ts";
import { rewriteTable } from "./rewrite-table.ts";

interface QuarantinePlan {
  readonly edit: VersionEdit;
  /** By name of each damaged file. The list is empty if the damage affects no key. */
  readonly lostRanges: ReadonlyMap<string, readonly LostRange[]>;
}

const flushPollMs = 10;

/**
 * Writes the replacement tables. No compaction may run until the edit is installed or discarded.
 * `damaged` holds file names. `pause` sleeps, and rejects to cancel the work.
 */
export async function planQuarantine(
  components: EngineComponents,
  damaged: ReadonlySet<string>,
  pause: (ms?: number) => Promise<void>,
): Promise<QuarantinePlan> {
  const { disk, directory, tree, identity, allocateFileNumber } = components;
  await loadFilterPackage();
  const damagedBlobs = new DamagedBlobFiles(components, damaged, pause);
  const isAffected = (table: TableInfo) =>
    damaged.has(tableName(table.number)) || damagedBlobs.areReferencedBy(table);
  const level0Numbers = await renumberLevel0(components, isAffected, pause);
  const edit = { added: [] as AddedTable[], removed: [] as RemovedTable[] };
  const lostRanges = new Map<string, readonly LostRange[]>();
  const trimmed = new Set<string>();
  const newestFirst = tree.tableSet.version.levels.flatMap((tables, level) =>
    tables.map((table) => ({ level, table })),
  );
  try {
    for (const { level, table } of newestFirst) {
      const hidden = [...lostRanges.values()]
        .flat()
        .filter(({ gte, lt }) => overlaps(table, { smallest: gte, largest: lt }));
      const reservedNumber = level0Numbers.get(table.number);
      const name = tableName(table.number);
      const isDamaged = damaged.has(name);
      if (!isAffected(table) && hidden.length === 0 && reservedNumber === undefined) continue;
      const rewritten = await rewriteTable(components, {
        table,
        level,
        number: reservedNumber ?? allocateFileNumber(),
        damagedBlobs,
        shouldDrop: (key) => hidden.some((range) => mayHaveHeld(range, key, identity.hashSeed)),
        pause,
      });
      edit.removed.push({ level, number: table.number });
      if (rewritten.output !== undefined) edit.added.push({ level, table: rewritten.output });
      if (isDamaged || rewritten.lostRanges.length > 0) lostRanges.set(name, rewritten.lostRanges);
      else if (rewritten.output?.entries !== table.entries) trimmed.add(name);
      else continue;
      // A table in `lost/` needs its blob files, which garbage collection may delete at any time.
      for (const { number } of table.blobFiles ?? []) trimmed.add(blobName(number));
    }
    for (const [number, ranges] of damagedBlobs.lostRanges) {
      lostRanges.set(blobName(number), ranges);
      trimmed.delete(blobName(number));
    }
    await preserveFiles(disk, directory, [...lostRanges.keys()]);
    await preserveFiles(disk, directory, [...trimmed], trimmedSuffix);
    await disk.syncDirectory(directory);
    return { edit, lostRanges };
  } catch (error) {
    discardOutputs(components, edit);
    throw error;
  } finally {
    damagedBlobs.close();
  }
}

/** Deletes the new files of an edit that was never written to the manifest. */
export function discardOutputs({ tableCache }: EngineComponents, { added }: VersionEdit): void {
  for (const { table } of added) tableCache.removeUninstalled(table);
}

/**
 * Level 0 is ordered by file number, so if one of its tables is rewritten, all must be. Maps each
 * old number to a new one that keeps the order and is below the numbers of future flushes.
 */
async function renumberLevel0(
  { tree, allocateFileNumber }: EngineComponents,
  isAffected: (table: TableInfo) => boolean,
  pause: (ms: number) => Promise<void>,
): Promise<ReadonlyMap<number, number>> {
  const oldestFirst = () => tree.tableSet.version.levels[0]!.map(({ number }) => number).reverse();
  if (!tree.tableSet.version.levels[0]!.some(isAffected)) return new Map();
  // A running flush already has its file numbers. Reserve more for its tables, and wait for them.
  const reserved = Array.from(
    { length: oldestFirst().length + flushTablesMax },
    allocateFileNumber,
  );
  const flushing = tree.sealedSegments.at(-1);
  while (flushing !== undefined && tree.sealedSegments.includes(flushing)) await pause(flushPollMs);
  const older = oldestFirst().filter((number) => number < reserved[0]!);
  return new Map(older.map((number, i) => [number, reserved[i]!]));
}

function mayHaveHeld({ gte, lt, filter }: LostRange, key: Uint8Array, hashSeed: number): boolean {
  if (compare(key, gte) < 0 || compare(key, lt) >= 0) return false;
  if (filter === undefined) return true;
  const hash = hash32(key, 0, key.length, hashSeed);
  return mayContain(filter.bits, filter.bitCount, filter.probes, hash);
}
