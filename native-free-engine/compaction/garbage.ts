/**
 * Estimates garbage: the bytes of deleted, overwritten and expired entries that no snapshot needs.
 * Entry counts cannot measure it, because one tombstone or tiny value may shadow megabytes. The
 * estimator samples each table once, and looks the sampled keys up in the memtable and in newer
 * tables. An estimate only selects tables; compaction decides what to drop.
 *
 * An entry is shadowed if its key has a newer version or a tombstone. A table has 64 samples, and
 * each stands for 1/64 of its bytes.
 *
 * Example: 16 samples of a 32 MiB table have keys with a tombstone in the memtable, and no snapshot
 * is open. The estimate is 8 MiB of garbage. It also records that the memtable must be flushed
 * before a compaction can free those bytes.
 */

import { toLatin1 } from "../base/change-log.ts";
import { kindTombstone, kindValue } from "../base/cursor.ts";
import { type EntrySample, sampleCount } from "../base/entry-sample.ts";
import { hash32 } from "../base/hash.ts";
import { newLookupResult, present } from "../base/lookup-result.ts";
import type { RepairHooks } from "../base/repair-hooks.ts";
import { referencedBlobBytes } from "../blob/usage.ts";
import { EngineError, isFileDamage, isResourceShortage } from "../errors.ts";
import type { VersionRetention } from "../iterator/visibility.ts";
import { isInRange } from "../manifest/lost-keys.ts";
import { overlappingTables, overlaps, type Version } from "../manifest/version.ts";
import { sampleMemtable } from "../memtable/sample.ts";
import type { LsmTree } from "../read/tree.ts";
import type { Table } from "../sstable/table.ts";
import type { TableInfo } from "../sstable/table-info.ts";

export interface GarbageEstimate {
  /** The table that was sampled, or undefined for the active memtable. */
  readonly table: TableInfo | undefined;
  readonly level: number;
  /** Size of the table or memtable, with the blob records that it refers to. */
  readonly bytes: number;
  garbageBytes: number;
  /** Sampled keys that are garbage because of a version in the memtable or in a newer table. */
  readonly shadowedKeys: Uint8Array[];
  /** Whether the active memtable must be flushed to free the garbage. */
  needsFlush: boolean;
  /** Expiry times of the sampled entries that are not garbage. */
  readonly expiries: number[];
}

export class GarbageEstimator {
  readonly #tree: LsmTree;
  readonly #hashSeed: number;
  readonly #repair: RepairHooks | undefined;
  readonly #samplesByTable = new WeakMap<TableInfo, readonly EntrySample[]>();
  readonly #corruptTables = new WeakSet<TableInfo>();
  /** Tables that had an I/O error. They are skipped until `retryFailedReads`. */
  readonly #unreadableTables = new Set<TableInfo>();

  constructor(tree: LsmTree, hashSeed: number, repair?: RepairHooks) {
    this.#repair = repair;
    this.#tree = tree;
    this.#hashSeed = hashSeed;
  }

  get hasFailedReads(): boolean {
    return this.#unreadableTables.size > 0;
  }

  retryFailedReads(): void {
    this.#unreadableTables.clear();
  }

  estimateMemtable(retention: VersionRetention): GarbageEstimate {
    const { memtable } = this.#tree.activeSegment;
    const bytes = this.#tree.sequence - memtable.firstSequence;
    const estimate = { ...emptyEstimate(undefined, 0, bytes), needsFlush: true };
    for (const sample of sampleMemtable(memtable, bytes)) {
      const newest = this.#sequenceInMemtable(sample.key);
      const newer = newest === sample.sequence ? undefined : newest;
      addSample(estimate, sample, isGarbage(retention, sample, newer, false));
    }
    return estimate;
  }

  /** Unless `searchesNewerData` is set, counts only what rewriting the table alone would free. */
  async estimateTable(
    table: TableInfo,
    level: number,
    retention: VersionRetention,
    searchesNewerData: boolean,
  ): Promise<GarbageEstimate> {
    const samples =
      this.#samplesByTable.get(table) ?? (await this.#read(table, (open) => open.sample()));
    const estimate = emptyEstimate(table, level, table.bytes + referencedBlobBytes(table));
    if (samples === undefined) return estimate;
    this.#samplesByTable.set(table, samples);
    // The samples of one large value share a lookup, which may read another large value.
    const lookups = new Map<string, Promise<number | undefined>>();
    // Serial reads would take an event-loop turn each, which is slow in a busy process.
    const checks = samples.map(async (sample) => {
      const { version } = this.#tree.tableSet;
      const mayExistDeeper =
        sample.kind === kindTombstone &&
        (version.levels.some(
          (_, at) => at > level && tablesAt(version, at, sample.key).length > 0,
        ) ||
          (version.lostKeys ?? []).some(({ ranges }) =>
            ranges.some((one) => isInRange(one, sample.key)),
          ));
      let isObsolete = isGarbage(retention, sample, sample.newerSequence, mayExistDeeper);
      if (!isObsolete && searchesNewerData) {
        const name = toLatin1(sample.key);
        if (!lookups.has(name))
          lookups.set(name, this.#sequenceInNewerTable(table, level, sample.key));
        const inTable = await lookups.get(name);
        const newer = inTable ?? this.#sequenceInMemtable(sample.key);
        isObsolete = newer !== undefined && isGarbage(retention, sample, newer, mayExistDeeper);
        if (isObsolete) {
          estimate.shadowedKeys.push(sample.key);
          estimate.needsFlush ||= inTable === undefined;
        }
      }
      addSample(estimate, sample, isObsolete);
    });
    // If a read fails, wait for the others, so that none keeps a file open after the engine closes.
    await Promise.allSettled(checks);
    await Promise.all(checks);
    return estimate;
  }

  /** Returns the tables of `level` whose key range and Bloom filter match `key`, newest first. */
  async tablesWithKey(level: number, key: Uint8Array): Promise<TableInfo[]> {
    const hash = hash32(key, 0, key.length, this.#hashSeed);
    const matches: TableInfo[] = [];
    for (const table of tablesAt(this.#tree.tableSet.version, level, key)) {
      if (await this.#read(table, (open) => open.mayContain(hash))) matches.push(table);
    }
    return matches;
  }

  /**
   * Returns a lower bound for the sequence number of the key's next newer version. The bound may
   * overlook a snapshot. That costs one merge, after which both versions are in the same table and
   * its samples have their exact sequence numbers.
   */
  async #sequenceInNewerTable(table: TableInfo, level: number, key: Uint8Array) {
    for (let upper = Math.max(0, level - 1); upper >= 0; upper--) {
      const matches = await this.tablesWithKey(upper, key);
      for (const match of matches.reverse()) {
        const isNewer = level > 0 || match.number > table.number;
        if (isNewer && (await this.#holds(match, key))) return match.minSequence;
      }
    }
    return undefined;
  }

  /** Bloom filters alone are not enough: those of 30 sorted runs match a fifth of all keys. */
  async #holds(table: TableInfo, key: Uint8Array): Promise<boolean> {
    const hash = hash32(key, 0, key.length, this.#hashSeed);
    const status = await this.#read(table, (open) =>
      open.findAsync(key, 0, key.length, hash, this.#tree.sequence, newLookupResult()),
    );
    return status === present;
  }

  #sequenceInMemtable(key: Uint8Array): number | undefined {
    const { memtable } = this.#tree.activeSegment;
    const hash = hash32(key, 0, key.length, this.#hashSeed);
    const end = this.#tree.sequence - memtable.firstSequence;
    const found = newLookupResult();
    return memtable.find(key, key.length, hash, end, found) ? found.sequence : undefined;
  }

  /**
   * Returns undefined if the table has been removed or cannot be read. The error is reported by the
   * read or compaction that needs the table; it must not stop writes or other tables' estimates.
   */
  async #read<T>(table: TableInfo, read: (open: Table) => T | Promise<T>): Promise<T | undefined> {
    if (this.#corruptTables.has(table) || this.#unreadableTables.has(table)) return undefined;
    const tableSet = this.#tree.tableSet.retain();
    try {
      const handle = tableSet.handle(table.number);
      if (handle === undefined) return undefined;
      if (!handle.isOpen) await handle.tableAsync();
      return await read(handle.table());
    } catch (error) {
      if (!(error instanceof EngineError) || isResourceShortage(error)) throw error;
      if (isFileDamage(error)) this.#repair?.report(error);
      if (error.code === "CORRUPTION") this.#corruptTables.add(table);
      else this.#unreadableTables.add(table);
      return undefined;
    } finally {
      tableSet.release();
    }
  }
}

/** Applies the rule that compaction uses, so a rewrite always frees what was counted as garbage. */
function isGarbage(
  retention: VersionRetention,
  { kind, sequence, expiry }: EntrySample,
  newerSequence: number | undefined,
  mayExistDeeper: boolean,
): boolean {
  retention.startKey();
  if (newerSequence !== undefined) retention.decide(kindValue, newerSequence, 0, true);
  return retention.decide(kind, sequence, expiry, mayExistDeeper) !== "keep";
}

function emptyEstimate(
  table: TableInfo | undefined,
  level: number,
  bytes: number,
): GarbageEstimate {
  return {
    table,
    level,
    bytes,
    garbageBytes: 0,
    shadowedKeys: [],
    needsFlush: false,
    expiries: [],
  };
}

function addSample(estimate: GarbageEstimate, sample: EntrySample, isObsolete: boolean): void {
  if (isObsolete) estimate.garbageBytes += estimate.bytes / sampleCount;
  else if (sample.expiry > 0) estimate.expiries.push(sample.expiry);
}

/** Returns the tables of `level` whose key range includes `key`. */
function tablesAt(version: Version, level: number, key: Uint8Array): TableInfo[] {
  const tables = version.levels[level]!;
  const bounds = { smallest: key, largest: key };
  return level === 0
    ? tables.filter((table) => overlaps(table, bounds))
    : overlappingTables(tables, bounds);
}
