/**
 * A `TableSet` holds the table handles of one version. It is immutable and reference counted. A
 * table file is deleted when neither the manifest nor any live `TableSet` refers to the table. A blob
 * file is deleted with the last `TableSet` that refers to it.
 *
 * A version is the list of tables in each level at one time. Every flush or compaction makes a new
 * one.
 *
 * Example: a scan retains the set with tables 4 and 5. A compaction merges them into table 6, and
 * the engine switches to a new set. The scan still reads tables 4 and 5, and their files are
 * deleted when it releases the old set.
 */

import { blobName, pathIn, tableName, tablePath } from "../base/file-names.ts";
import { openTablesMax } from "../base/limits.ts";
import { BlobReader } from "../blob/reader.ts";
import type { BlobFileUsage } from "../blob/usage.ts";
import { withoutFiles } from "../blob/usage-update.ts";
import { FirstKeyIndex } from "../sstable/first-key-index.ts";
import type { CloneableMetadata, MetadataByTable } from "../sstable/metadata.ts";
import { Table, type TableOptions } from "../sstable/table.ts";
import { type TableInfo, writtenFileNames } from "../sstable/table-info.ts";
import { liveBlobFiles, sortedRunsOf, type Version } from "./version.ts";

type TableCacheDeps = Omit<TableOptions, "path" | "info"> & {
  readonly directory: string;
  /** Size of a full table. */
  readonly tableBytes: number;
};

/** A table file that is opened on first use. `TableCache` closes the least recently used tables. */
export class TableHandle {
  readonly info: TableInfo;
  /** Time from which the table has no live value. Infinity if never, or unknown after reopening. */
  readonly fullyExpiredAt: number;
  readonly #tableCache: TableCache;
  #table: Table | undefined;
  #pendingOpen: Promise<Table> | undefined;
  #hasShadowedVersions: boolean | undefined;
  /** Number of live table sets that contain this table. */
  refCount = 0;
  /** Value of `TableCache.accessCounter` at the last use, for LRU eviction. */
  lastAccess = 0;

  constructor(tableCache: TableCache, info: TableInfo, metadata: CloneableMetadata | undefined) {
    this.#tableCache = tableCache;
    this.info = info;
    this.fullyExpiredAt = metadata?.fullyExpiredAt ?? Number.POSITIVE_INFINITY;
    if (metadata !== undefined) {
      this.#table = Table.fromMetadata(tableCache.tableOptions(info), metadata);
      tableCache.trackOpen(this);
    }
  }

  get isOpen(): boolean {
    return this.#table !== undefined;
  }

  async tableAsync(): Promise<Table> {
    this.lastAccess = ++this.#tableCache.accessCounter;
    if (this.#table !== undefined) return this.#table;
    this.#pendingOpen ??= this.#open();
    return this.#pendingOpen;
  }

  table(): Table {
    this.lastAccess = ++this.#tableCache.accessCounter;
    if (this.#table === undefined) {
      this.#table = Table.open(this.#tableCache.tableOptions(this.info));
      this.#tableCache.trackOpen(this);
    }
    return this.#table;
  }

  /** Whether the table contains overwritten versions. Cached to avoid reopening the file. */
  get hasShadowedVersions(): boolean {
    this.#hasShadowedVersions ??= this.table().hasShadowedVersions;
    return this.#hasShadowedVersions;
  }

  /** Opens the table asynchronously, so that reading `hasShadowedVersions` later does no I/O. */
  async loadHasShadowedVersions(): Promise<void> {
    this.#hasShadowedVersions ??= (await this.tableAsync()).hasShadowedVersions;
  }

  /** Opens the table asynchronously. Discards the result if a synchronous open finishes first. */
  async #open(): Promise<Table> {
    try {
      const table = await Table.openAsync(this.#tableCache.tableOptions(this.info));
      if (this.#table === undefined) {
        this.#table = table;
        this.#tableCache.trackOpen(this);
      } else table.release();
      return this.#table;
    } finally {
      this.#pendingOpen = undefined;
    }
  }

  /** Closes the file once in-flight reads finish. */
  closeTable(): void {
    this.#table?.release();
    this.#table = undefined;
  }
}

/** Opens and deletes a database's tables and blob files, and limits how many tables are open. */
export class TableCache {
  readonly blobs: BlobReader;
  readonly #deps: TableCacheDeps;
  readonly #openHandles = new Set<TableHandle>();
  /** The blob files of each live table set, oldest set first. */
  readonly #blobFilesBySet = new Map<TableSet, readonly BlobFileUsage[]>();
  readonly #pendingRemovals = new Set<Promise<void>>();
  /**
   * Whether to delete the file of a released table. Set to false when the engine closes, because
   * closing also releases the tables that are still in the manifest.
   */
  deletesObsoleteFiles = true;
  accessCounter = 0;
  /** The open tables, counting each as its fraction of a full table, and at most as 1. */
  #openWeight = 0;

  constructor(deps: TableCacheDeps) {
    this.#deps = deps;
    this.blobs = new BlobReader(deps);
  }

  retainBlobFiles(set: TableSet): void {
    this.#blobFilesBySet.set(set, liveBlobFiles(set.version));
  }

  /** Closes and deletes the blob files that no other table set refers to. */
  releaseBlobFiles(set: TableSet): void {
    let unused = this.#blobFilesBySet.get(set)!;
    this.#blobFilesBySet.delete(set);
    for (const files of this.#blobFilesBySet.values()) unused = withoutFiles(unused, files);
    for (const { number } of unused) {
      this.blobs.close(number);
      if (this.deletesObsoleteFiles) this.removeInBackground(blobName(number));
    }
  }

  /** Registers an open table. Above the limit, closes the least recently used tables. */
  trackOpen(handle: TableHandle): void {
    this.#openHandles.add(handle);
    this.#openWeight += this.#weightOf(handle);
    if (this.#openWeight <= openTablesMax || this.#deps.cache.hasRoomForMetadata) return;
    const oldest = [...this.#openHandles].sort((a, b) => a.lastAccess - b.lastAccess);
    for (const other of oldest.slice(0, openTablesMax / 8)) {
      if (other !== handle) this.#close(other);
    }
  }

  /** Closes and deletes a table. Called when no table set contains it. */
  discard(handle: TableHandle): void {
    this.#close(handle);
    if (this.deletesObsoleteFiles) this.removeInBackground(tableName(handle.info.number));
  }

  /** Deletes the files of a new table that was never installed. */
  removeUninstalled(table: TableInfo): void {
    for (const name of writtenFileNames(table)) this.removeInBackground(name);
  }

  /** Deletes an unreferenced database file in the background. */
  removeInBackground(file: string): void {
    const { disk, directory } = this.#deps;
    const removal = disk
      .remove(pathIn(directory, file))
      // env/removal-retries.ts repeats a failed deletion.
      .catch(() => {})
      .finally(() => this.#pendingRemovals.delete(removal));
    this.#pendingRemovals.add(removal);
  }

  async waitForRemovals(): Promise<void> {
    await Promise.all(this.#pendingRemovals);
  }

  closeAll(): void {
    for (const handle of this.#openHandles) handle.closeTable();
    this.#openHandles.clear();
    this.#openWeight = 0;
    this.blobs.closeAll();
  }

  #close(handle: TableHandle): void {
    handle.closeTable();
    if (this.#openHandles.delete(handle)) this.#openWeight -= this.#weightOf(handle);
  }

  #weightOf({ info }: TableHandle): number {
    return Math.min(1, info.bytes / this.#deps.tableBytes);
  }

  tableOptions(info: TableInfo): TableOptions {
    const { disk, directory, hashSeed, cache, readLatency } = this.#deps;
    return { disk, path: tablePath(directory, info.number), info, hashSeed, cache, readLatency };
  }
}

/** The tables of one level, or of one sublevel of level 0: disjoint and in key order. */
export interface SortedRun {
  readonly index: FirstKeyIndex;
  readonly infos: readonly TableInfo[];
  readonly tables: readonly TableHandle[];
}

export class TableSet {
  readonly version: Version;
  /** Newest data first. A read searches at most one table of each run. */
  readonly runs: readonly SortedRun[];
  readonly #handles: ReadonlyMap<number, TableHandle>;
  readonly #cache: TableCache;
  #refCount = 1;

  /** Reuses the handles of `previous`. Tables listed in `metadata` open without disk reads. */
  constructor(
    cache: TableCache,
    version: Version,
    metadata?: MetadataByTable,
    previous?: TableSet,
  ) {
    const handles = new Map<number, TableHandle>();
    for (const info of version.levels.flat()) {
      const { number } = info;
      const handle =
        previous?.handle(number) ?? new TableHandle(cache, info, metadata?.get(number));
      handles.set(number, handle);
    }
    this.version = version;
    this.#cache = cache;
    this.#handles = handles;
    this.runs = sortedRunsOf(version).map((infos) => ({
      index: FirstKeyIndex.of(infos.map((info) => info.smallest)),
      infos,
      tables: infos.map((info) => handles.get(info.number)!),
    }));
    for (const handle of handles.values()) handle.refCount += 1;
    cache.retainBlobFiles(this);
  }

  handle(number: number): TableHandle | undefined {
    return this.#handles.get(number);
  }

  get handles(): Iterable<TableHandle> {
    return this.#handles.values();
  }

  retain(): TableSet {
    this.#refCount += 1;
    return this;
  }

  release(): void {
    this.#refCount -= 1;
    if (this.#refCount > 0) return;
    for (const handle of this.#handles.values()) {
      handle.refCount -= 1;
      if (handle.refCount === 0) this.#cache.discard(handle);
    }
    this.#cache.releaseBlobFiles(this);
  }
}

/** Returns the only table in `run` that could hold the key, or undefined if there is none. */
export function findTableInRun(
  run: SortedRun,
  key: Uint8Array,
  at: number,
  length: number,
): TableHandle | undefined {
  const position = run.index.floor(key, at, length);
  return position < 0 ? undefined : run.tables[position];
}
