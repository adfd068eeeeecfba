/**
 * Salvage: rebuilds a damaged database from the data that is still readable.
 *
 * 1. List the files and check the manifest (salvage-inventory.ts).
 * 2. Copy the intact blocks of damaged tables and the readable values of damaged blob files
 *    (salvage-blobs.ts), and flush the intact WAL records. Without a usable manifest, order all
 *    tables by age (salvage-order.ts) and merge them.
 * 3. Link the damaged files into `lost/`, write a new manifest and switch CURRENT.
 * 4. Delete the replaced files. This comes last, so an interrupted salvage can be run again.
 *
 * Every recovered value was once written, but losing an entry can expose an older version of its
 * key. The report lists every lost byte range.
 */

import {
  blobName,
  fileNumbers,
  firstFreeNumber,
  logName,
  parseFileName,
  pathIn,
  tableName,
  tablePath,
} from "../base/file-names.ts";
import { loadHash } from "../base/hash.ts";
import { levelCount } from "../base/limits.ts";
import { blobUsage } from "../blob/usage.ts";
import { inlineWorkers, type Workers, withDirectorySyncs } from "../compaction/workers.ts";
import type { Clock } from "../env/clock.ts";
import { type Disk, readWholeFile } from "../env/disk.ts";
import { retryWhileBusy } from "../env/retries.ts";
import { EngineError, undefinedIfCorrupt } from "../errors.ts";
import { ManifestWriter, switchCurrent } from "../manifest/manifest.ts";
import {
  type AddedTable,
  applyEdit,
  emptyVersion,
  type ManifestState,
  totalTableBytes,
} from "../manifest/version.ts";
import { rejectForeignDatabase } from "../recovery/foreign-database.ts";
import { lostDirectory } from "../recovery/lost-directory.ts";
import type { DatabaseIdentity } from "../recovery/recovery.ts";
import { alignedSequence } from "../recovery/rewrite-logs.ts";
import { BlockCache } from "../sstable/block-cache.ts";
import { loadFilterPackage } from "../sstable/bloom-filter.ts";
import { describeTable } from "../sstable/metadata.ts";
import { Table } from "../sstable/table.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import type { TableFormat } from "../sstable/writer.ts";
import { BlobSalvage, type LostValue } from "./salvage-blobs.ts";
import { type SalvageInventory, takeInventory } from "./salvage-inventory.ts";
import { type SalvagedLog, salvageLog } from "./salvage-log.ts";
import { orderByAge, type TableAge } from "./salvage-order.ts";
import { copyIntactBlocks, type LostRegion } from "./salvage-table.ts";

/** The result of `salvageEngine`. */
export interface SalvageReport {
  /** Number of intact table files (SSTables) that the repair left unchanged. */
  readonly tablesKept: number;
  /** Number of damaged table files (SSTables) that the repair rewrote from their readable data. */
  readonly tablesRewritten: number;
  /**
   * Number of table files (SSTables) that were missing, or from which nothing could be recovered.
   */
  readonly tablesLost: number;
  /** Number of writes that the repair recovered from write-ahead log files. */
  readonly logEntries: number;
  /** Number of unreadable regions of write-ahead log files that the repair skipped. */
  readonly recordsSkipped: number;
  /**
   * Number of unreadable values in blob files, which hold large values. The repair replaces each
   * with a tombstone, so its key reads as absent unless it has a newer value. `lostValues` lists
   * the first 10,000.
   */
  readonly valuesLost: number;
  /**
   * The keys and locations of the first 10,000 unreadable values in blob files, which hold large
   * values.
   */
  readonly lostValues: readonly LostValue[];
  /**
   * Total size in bytes of the file regions that the repair could not read. The field `lost` lists
   * them.
   */
  readonly bytesLost: number;
  /**
   * The unreadable regions of the database's files. A damaged file that the engine had moved to the
   * `lost/` directory before this repair is listed with 0 bytes. The keys lost with that file now
   * read as absent.
   */
  readonly lost: readonly LostRegion[];
  /**
   * True if the database's list of its table files (the manifest) was unusable, so that the repair
   * had to guess which of some files is newer. A key may then read as an older value.
   */
  readonly orderInferred: boolean;
  /**
   * Names of the files that the repair kept, unchanged, in the database's `lost/` directory:
   * damaged files, table files that refer to unreadable values, and files of large values (blob
   * files) whose keys were lost.
   */
  readonly filesMoved: readonly string[];
}

const outputBlockBytes = 4096;
const tableBytes = 32 << 20;

export async function salvageDatabase(
  disk: Disk,
  clock: Clock,
  directory: string,
  newIdentity: () => DatabaseIdentity,
): Promise<SalvageReport> {
  await Promise.all([loadHash(), loadFilterPackage()]);
  if (!disk.existsSync(directory)) {
    throw new EngineError("DATABASE_MISSING", `${directory} does not exist`);
  }
  await retryWhileBusy(clock, () => rejectForeignDatabase(disk, directory));
  const lock = await disk.lock(directory);
  try {
    const inventory = await retryWhileBusy(clock, () =>
      takeInventory(disk, directory, newIdentity),
    );
    return await new Salvage(disk, clock, directory, inventory).run();
  } finally {
    await lock.release();
  }
}

class Salvage {
  readonly #disk: Disk;
  readonly #clock: Clock;
  readonly #directory: string;
  readonly #inventory: SalvageInventory;
  readonly #workers: Workers;
  readonly #blobs: BlobSalvage;
  readonly #lostRegions: LostRegion[];
  /** Files to preserve in `lost/`. */
  readonly #damagedFiles: Set<string>;
  /** Intact files that are no longer needed once the new manifest is installed. */
  readonly #replacedFiles = new Set<string>();
  readonly #tables: AddedTable[] = [];
  #nextFileNumber: number;
  #highestSequence: number;
  readonly #counts = { tablesKept: 0, tablesRewritten: 0, tablesLost: 0, logEntries: 0 };
  #unreadableWalRegionCount = 0;
  #isTableOrderGuessed = false;

  constructor(disk: Disk, clock: Clock, directory: string, inventory: SalvageInventory) {
    this.#disk = disk;
    this.#clock = clock;
    this.#directory = directory;
    this.#inventory = inventory;
    this.#workers = withDirectorySyncs(disk, inlineWorkers(disk, clock));
    this.#blobs = new BlobSalvage(disk, directory, inventory.identity.hashSeed);
    this.#lostRegions = inventory.missingTables.map(({ number, bytes }) => {
      return { file: tableName(number), offset: 0, bytes };
    });
    this.#damagedFiles = new Set(inventory.damagedFiles);
    this.#nextFileNumber = inventory.nextFile;
    this.#highestSequence = inventory.state?.lastSequence ?? 0;
  }

  async run(): Promise<SalvageReport> {
    const { state } = this.#inventory;
    try {
      if (state === undefined) await this.#rebuildWithoutManifest();
      else await this.#repairWithManifest(state);
      await this.#retry(() => this.#classifyUnusedBlobFiles());
    } finally {
      this.#blobs.close();
    }
    const lost = [
      ...this.#lostRegions,
      ...this.#blobs.lostRegions,
      ...this.#inventory.quarantinedFiles.map((file) => ({ file, offset: 0, bytes: 0 })),
    ];
    await this.#preserveDamagedFiles();
    await this.#installManifest();
    await this.#removeReplacedFiles();
    return {
      ...this.#counts,
      tablesLost: this.#counts.tablesLost + this.#inventory.missingTables.length,
      recordsSkipped: this.#unreadableWalRegionCount,
      valuesLost: this.#blobs.lostValueCount,
      lostValues: this.#blobs.lostValues,
      bytesLost: lost.reduce((sum, { bytes }) => sum + bytes, 0),
      lost,
      orderInferred: this.#isTableOrderGuessed,
      filesMoved: [...this.#damagedFiles].sort(),
    };
  }

  /** Replaces damaged tables within their levels and flushes the WAL files to level 0. */
  async #repairWithManifest({ version, logNumber, sealedLogs }: ManifestState): Promise<void> {
    const { levels } = version;
    await this.#retry(() => this.#blobs.checkFilesOf(levels.flat()));
    for (const [level, tables] of levels.entries()) {
      // Level 0 is ordered by file number, and a repaired table gets a new, higher number. To keep
      // the order, copy every newer level 0 table to a new number too.
      let renumber = false;
      for (const info of level === 0 ? tables.toReversed() : tables) {
        const isDamaged = !(await this.#retry(() => this.#isTableIntact(info)));
        const needsRepair = isDamaged || !(await this.#retry(() => this.#areBlobsIntact(info)));
        renumber ||= needsRepair && level === 0;
        const age = { info, level, number: info.number, hasMetadata: true };
        const kept =
          needsRepair || renumber ? await this.#copyTable(age, isDamaged) : this.#keepTable(info);
        for (const table of kept) this.#tables.push({ level, table });
      }
    }
    for (const { number, end } of sealedLogs) {
      if (number < logNumber || this.#inventory.logNumbers.includes(number)) continue;
      this.#lostRegions.push({ file: logName(number), offset: 0, bytes: end });
      this.#unreadableWalRegionCount += 1;
    }
    for (const number of this.#inventory.logNumbers) {
      if (number < logNumber) this.#replacedFiles.add(logName(number));
      else {
        const end = sealedLogs.find((log) => log.number === number)?.end;
        const tables = await this.#flushLog(await this.#retry(() => this.#readLog(number, end)));
        for (const table of tables) this.#tables.push({ level: 0, table });
      }
    }
  }

  /** Merges all readable tables and WAL records into the last level. */
  async #rebuildWithoutManifest(): Promise<void> {
    const sources: TableAge[] = [];
    const ages = await this.#retry(() =>
      this.#inventory.tableNumbers.map((number) => this.#readTableAge(number)),
    );
    await this.#retry(() => this.#blobs.checkFilesOf(ages.map(({ info }) => info)));
    for (const age of ages) {
      const isDamaged =
        !age.hasMetadata || !(await this.#retry(() => this.#isTableIntact(age.info)));
      if (!isDamaged && (await this.#retry(() => this.#areBlobsIntact(age.info))))
        sources.push(age);
      else for (const info of await this.#copyTable(age, isDamaged)) sources.push({ ...age, info });
    }
    const newest = Math.max(0, ...sources.map(({ info }) => info.maxSequence));
    for (const number of this.#inventory.logNumbers) {
      const log = await this.#retry(() => this.#readLog(number));
      // WAL files are flushed in order, so this WAL was already flushed if a table has newer data.
      if (log.endSequence <= newest) this.#replacedFiles.add(logName(number));
      else sources.push(...(await this.#flushLog(log)).map((info) => flushedTableAge(info)));
    }
    if (sources.length === 0) return;
    const { runs, isOrderInferred } = orderByAge(sources);
    this.#isTableOrderGuessed = isOrderInferred;
    const inputs = sources.map(({ info }) => info);
    const outputsMax = 2 * Math.ceil(totalTableBytes(inputs) / tableBytes) + inputs.length + 2;
    const built = await this.#retry(() =>
      this.#workers.run({
        kind: "compaction",
        directory: this.#directory,
        format: this.#tableFormat(levelCount - 1),
        snapshots: [],
        // Time 0 keeps the compaction from dropping expired entries.
        now: 0,
        runs,
        numbers: Array.from({ length: outputsMax }, () => this.#allocateFileNumber()),
        tableBytes,
        deeper: [],
      }),
    );
    for (const { number } of inputs) this.#replacedFiles.add(tableName(number));
    this.#counts.tablesRewritten = this.#inventory.tableNumbers.length - this.#counts.tablesLost;
    for (const table of built.tables) this.#tables.push({ level: levelCount - 1, table });
  }

  #allocateFileNumber(): number {
    this.#nextFileNumber = firstFreeNumber(this.#nextFileNumber, this.#inventory.takenNumbers);
    return this.#nextFileNumber++;
  }

  #retry<T>(step: () => T | Promise<T>): Promise<T> {
    return retryWhileBusy(this.#clock, step);
  }

  #keepTable(table: TableInfo): readonly TableInfo[] {
    this.#counts.tablesKept += 1;
    this.#highestSequence = Math.max(this.#highestSequence, table.maxSequence);
    return [table];
  }

  /** Copies a table's intact blocks into a new table file. */
  async #copyTable(age: TableAge, isDamaged: boolean): Promise<TableInfo[]> {
    const { info, level, number, hasMetadata } = age;
    const { minSequence: min, maxSequence: max } = info;
    const lostValuesBefore = this.#blobs.lostValueCount;
    const copied = await copyIntactBlocks(this.#disk, this.#directory, this.#blobs, {
      number,
      target: this.#allocateFileNumber(),
      format: this.#tableFormat(level),
      sequences: hasMetadata ? { min, max } : undefined,
      bytes: info.bytes,
      isListed: this.#inventory.listedTables?.some((table) => table.number === number),
    });
    // Report lost regions, unless the entry counts show that every entry was copied.
    if (!hasMetadata || copied.newTable?.entries !== info.entries)
      this.#lostRegions.push(...copied.lostRegions);
    // Only the original table can locate the lost values if their blob file is restored later.
    const isPreserved = isDamaged || this.#blobs.lostValueCount > lostValuesBefore;
    (isPreserved ? this.#damagedFiles : this.#replacedFiles).add(tableName(number));
    this.#highestSequence = Math.max(this.#highestSequence, max);
    if (copied.newTable === undefined) {
      this.#counts.tablesLost += 1;
      return [];
    }
    this.#counts.tablesRewritten += 1;
    return [copied.newTable];
  }

  #readTableAge(number: number): TableAge {
    const path = tablePath(this.#directory, number);
    const table = undefinedIfCorrupt(() => describeTable(this.#disk, path, number));
    if (!table) return { info: unknownTableInfo, number, level: 0, hasMetadata: false };
    this.#highestSequence = Math.max(this.#highestSequence, table.info.maxSequence);
    return { info: table.info, number, level: table.properties.level, hasMetadata: true };
  }

  #isTableIntact(info: TableInfo): boolean {
    const path = tablePath(this.#directory, info.number);
    const { hashSeed } = this.#inventory.identity;
    const cache = new BlockCache(0);
    const table = undefinedIfCorrupt(() =>
      Table.open({ disk: this.#disk, path, info, hashSeed, cache }),
    );
    try {
      return undefinedIfCorrupt(() => table?.verify()) !== undefined;
    } finally {
      table?.release();
    }
  }

  #areBlobsIntact({ number, blobFiles }: TableInfo): boolean {
    if (blobFiles === undefined) return true;
    const table = readWholeFile(this.#disk, tablePath(this.#directory, number));
    return this.#blobs.areReferencesIntact(table, number);
  }

  /**
   * Decides what happens to the blob files that no salvaged table refers to. The next open would
   * delete them, so each goes to `lost/` unless it is known to hold only garbage.
   */
  #classifyUnusedBlobFiles(): void {
    const { state, blobNumbers } = this.#inventory;
    const live = blobUsage(this.#tables.map(({ table }) => table));
    const blobs = this.#blobs;
    const hasLostEntries = this.#lostRegions.some(
      ({ file }) => parseFileName(file).kind === "table",
    );
    for (const number of fileNumbers(this.#disk.listSync(this.#directory), "blob")) {
      // A table's reference identifies a blob file whose first record is damaged.
      const isOwn = blobs.isListed(number) || blobNumbers.includes(number);
      if (live.has(number) || !isOwn) continue;
      const isGarbage = blobs.isListed(number)
        ? state === undefined && !hasLostEntries && !blobs.isDamaged(number)
        : state !== undefined;
      (isGarbage ? this.#replacedFiles : this.#damagedFiles).add(blobName(number));
    }
  }

  #readLog(number: number, end = 0): SalvagedLog {
    const nextSequence = alignedSequence(this.#highestSequence);
    const log = salvageLog(this.#disk, this.#directory, { number, nextSequence, end });
    this.#highestSequence = Math.max(this.#highestSequence, log.endSequence);
    return log;
  }

  async #flushLog(log: SalvagedLog): Promise<readonly TableInfo[]> {
    this.#lostRegions.push(...log.lostRegions);
    this.#unreadableWalRegionCount += log.lostRegions.length;
    this.#counts.logEntries += log.operationCount;
    (log.lostRegions.length > 0 ? this.#damagedFiles : this.#replacedFiles).add(
      logName(log.number),
    );
    if (log.operationCount === 0) return [];
    const memtable = log.buildMemtable(this.#inventory.identity.hashSeed);
    const { tables } = await this.#retry(() =>
      this.#workers.run({
        kind: "flush",
        directory: this.#directory,
        format: this.#tableFormat(0),
        snapshots: [],
        now: 0,
        number: this.#allocateFileNumber(),
        arena: memtable.arena,
        end: memtable.end,
        firstSequence: log.firstSequence,
      }),
    );
    return tables;
  }

  #tableFormat(level: number): TableFormat {
    const { hashSeed } = this.#inventory.identity;
    return { hashSeed, blockBytes: outputBlockBytes, compression: "none", level };
  }

  /** Hard-links each damaged file into `lost/`. */
  async #preserveDamagedFiles(): Promise<void> {
    if (this.#damagedFiles.size === 0) return;
    const lost = pathIn(this.#directory, lostDirectory);
    this.#disk.makeDirectorySync(lost);
    for (const name of this.#damagedFiles) {
      const path = pathIn(this.#directory, name);
      if (!this.#disk.existsSync(path)) continue;
      const copy = this.#findUnusedPath(pathIn(lost, name), path);
      if (copy !== undefined) await this.#retry(() => this.#disk.link(path, copy));
    }
    this.#disk.syncDirectorySync(lost);
  }

  /** Returns an unused path in `lost/`, or undefined if an identical file is already there. */
  #findUnusedPath(wanted: string, path: string): string | undefined {
    let name = wanted;
    for (let i = 1; this.#disk.existsSync(name); i++) {
      const content = readWholeFile(this.#disk, path);
      if (Buffer.compare(readWholeFile(this.#disk, name), content) === 0) return undefined;
      name = `${wanted}.${i}`;
    }
    return name;
  }

  async #installManifest(): Promise<void> {
    this.#disk.syncDirectorySync(this.#directory);
    const number = this.#allocateFileNumber();
    const logNumber = this.#allocateFileNumber();
    const state = {
      ...this.#inventory.identity,
      version: applyEdit(emptyVersion, { added: this.#tables, removed: [] }),
      nextFile: this.#nextFileNumber,
      lastSequence: alignedSequence(this.#highestSequence),
      logNumber,
      sealedLogs: [],
    };
    // The directory may belong to a node that can still roll back, so avoid engine format 3.
    const listMax = Number.POSITIVE_INFINITY;
    const manifest = await this.#retry(() =>
      ManifestWriter.create(this.#disk, this.#directory, number, state, listMax),
    );
    await manifest.finish();
    await switchCurrent(this.#disk, this.#directory, number, this.#clock);
  }

  /** Deletes the originals that salvage has replaced. Damaged ones keep a hard link in `lost/`. */
  async #removeReplacedFiles(): Promise<void> {
    const live = new Set(this.#tables.map(({ table }) => tableName(table.number)));
    // Delete blob files last, so that no remaining table refers to a deleted one.
    const isBlobFile = (name: string) => Number(parseFileName(name).kind === "blob");
    const names = [...this.#damagedFiles, ...this.#replacedFiles];
    for (const name of names.sort((a, b) => isBlobFile(a) - isBlobFile(b))) {
      const path = pathIn(this.#directory, name);
      const { kind } = parseFileName(name);
      if (kind === "current" || live.has(name) || !this.#disk.existsSync(path)) continue;
      await this.#retry(() => this.#disk.removeSync(path));
    }
    this.#disk.syncDirectorySync(this.#directory);
  }
}

const unknownTableInfo: TableInfo = {
  number: 0,
  bytes: 0,
  smallest: new Uint8Array(0),
  largest: new Uint8Array(0),
  entries: 0,
  tombstones: 0,
  minSequence: 0,
  maxSequence: 0,
  firstExpiry: 0,
};

function flushedTableAge(info: TableInfo): TableAge {
  return { info, number: info.number, level: 0, hasMetadata: true };
}
