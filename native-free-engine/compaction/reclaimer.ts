/**
 * Frees the disk space of deleted, overwritten and expired data, which size-triggered compaction
 * would keep until more data is written. A background timer runs two kinds of check:
 * - An expiry check examines only the tables with expired entries. It keeps up with TTL streams.
 * - A full check examines the memtable and all tables, including entries shadowed by newer ones.
 *
 * A compaction that drops a blob reference leaves the value as garbage in its blob file. That amount
 * is known exactly, and every check then collects the blob files that have enough of it.
 *
 * Each compaction either drops entries or moves them down a level, so the work ends after writes do.
 */

import { sampleCount } from "../base/entry-sample.ts";
import { levelCount } from "../base/limits.ts";
import type { RepairHooks } from "../base/repair-hooks.ts";
import { type BlobFileUsage, garbageBytes, totalReferencedBytes } from "../blob/usage.ts";
import type { Clock } from "../env/clock.ts";
import { type DiskSpaceMonitor, isDiskFullError } from "../env/disk-space.ts";
import type { EventLoopBudget } from "../env/event-loop-budget.ts";
import { isEngineError, isResourceShortage } from "../errors.ts";
import { type SnapshotMark, VersionRetention } from "../iterator/visibility.ts";
import { liveFiles, type Version } from "../manifest/version.ts";
import type { EngineSettings } from "../options.ts";
import type { LsmTree } from "../read/tree.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import {
  blobFilesWithGarbage,
  isWorthRelocating,
  nextFilesToFree,
  tablesReferringTo,
} from "./blob-relocation.ts";
import { type GarbageEstimate, GarbageEstimator } from "./garbage.ts";
import { type CompactionPlan, planPushDown, planRewrite } from "./picker.ts";
import { compactionSpaceError, type JobScheduler } from "./scheduler.ts";

const expiryCheckIntervalMs = 1000;
const fullCheckIntervalMs = 10_000;
/** Under heavy writes, size-triggered compaction removes most shadowed entries anyway. */
const busyFullCheckIntervalMs = 40_000;
/** Writes are heavy if they fill this fraction of a memtable between two checks. */
const busyMemtableFraction = 1 / 4;
/**
 * The cost of a full check grows with the number of tables. The next one waits this many times as
 * long as the estimates took. The pause is capped, because a busy process also makes a check slow,
 * and space must still return within a minute.
 */
const fullCheckPauseFactor = 20;
const fullCheckPauseMsMax = 40_000;
const retryDelayMs = 30_000;
/** With `opensLazily`, full checks sample all tables once this many bytes have been written. */
const lazyWrittenBytesMax = 256 << 10;
/** Garbage fraction at which a table is compacted: one half, less a margin for sampling error. */
const garbageFractionMin = 0.4;
/**
 * A table of blob references is cheap to rewrite, so less garbage justifies it. This fraction of
 * its bytes, with the blobs, is still well above the false positive rate of the Bloom filters.
 */
const referencedGarbageFractionMin = 0.1;
/**
 * Garbage fraction at which a blob file is collected under heavy writes. Each freed byte then costs
 * at most 0.67 copied bytes, compared with 1.5 at `garbageFractionMin`.
 */
const busyBlobGarbageFractionMin = 0.6;

interface SpaceReclaimerDeps {
  readonly clock: Clock;
  readonly budget: EventLoopBudget;
  readonly settings: EngineSettings;
  readonly diskSpace: DiskSpaceMonitor;
  readonly hashSeed: number;
  readonly tree: LsmTree;
  readonly scheduler: JobScheduler;
  readonly snapshots: () => SnapshotMark[];
  readonly flush: () => Promise<void>;
  readonly repair?: RepairHooks | undefined;
}

export class SpaceReclaimer {
  readonly #deps: SpaceReclaimerDeps;
  readonly #estimator: GarbageEstimator;
  #cancelTimer: (() => void) | undefined;
  #runningCheck: Promise<void> | undefined;
  #isStopped = false;
  #didLastCheckFail = false;
  #lastFullCheckMs = 0;
  #fullChecksPausedUntilMs = 0;
  #lastCheckSequence = 0;
  readonly #openedSequence: number;
  #fullCheckCount = 0;
  /** The last full check that found no work. Checks are skipped while its result still holds. */
  #cleanCheck: { version: Version; readState: string; nextExpiry: number } | undefined;
  /** The last blob check that freed nothing. It holds until `untilMs`, or until the tables change. */
  #lastBlobCheck: { version: Version; fraction: number; untilMs: number } | undefined;

  constructor(deps: SpaceReclaimerDeps) {
    this.#deps = deps;
    this.#estimator = new GarbageEstimator(deps.tree, deps.hashSeed, deps.repair);
    this.#openedSequence = deps.tree.sequence;
  }

  start(): void {
    this.#lastFullCheckMs = this.#deps.clock.elapsed();
    this.#scheduleCheck(expiryCheckIntervalMs);
  }

  /** Cancels the timer and waits for the current step of a running check. Never rejects. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    this.#cancelTimer?.();
    await this.#runningCheck;
  }

  /** Frees blob files by relocating their live values, preferably in order. Ends early on close. */
  async collectBlobFiles(files: readonly BlobFileUsage[]): Promise<void> {
    for (let rest = files; rest.length > 0 && this.#isActive; ) {
      const freeBytes = await this.#deps.diskSpace.compactionBytesAvailable(true);
      const blobTargets = nextFilesToFree(rest, freeBytes);
      // A partial copy would free nothing, and would take the space that deletes need.
      const copiedBytes = totalReferencedBytes(blobTargets);
      if (copiedBytes > freeBytes) throw compactionSpaceError(copiedBytes, freeBytes);
      const selected = new Set(blobTargets);
      rest = rest.filter((file) => !selected.has(file));
      while (this.#isActive && (await this.#relocateOnce(blobTargets)));
    }
  }

  /** Rewrites one table that refers to the files. Returns false if there is none. */
  async #relocateOnce(blobTargets: readonly BlobFileUsage[]): Promise<boolean> {
    const { scheduler, tree, settings } = this.#deps;
    let didRun = false;
    await scheduler.runManualCompaction(() => {
      if (didRun || !this.#isActive) return undefined;
      const { version } = tree.tableSet;
      const [table] = tablesReferringTo(version, blobTargets);
      const plan = table && planRewrite(version, settings.tuning.limits, table, new Set());
      didRun = plan !== undefined;
      return plan?.kind === "merge" ? { ...plan, blobTargets } : plan;
    });
    return didRun;
  }

  get #isActive(): boolean {
    return !this.#isStopped && this.#deps.scheduler.failure === undefined;
  }

  #scheduleCheck(delayMs: number): void {
    if (!this.#isActive) return;
    this.#cancelTimer = this.#deps.clock.setBackgroundTimer?.(delayMs, () => {
      this.#runningCheck = this.#check().then(
        () => this.#scheduleCheck(expiryCheckIntervalMs),
        (error) => this.#handleError(error),
      );
      return this.#runningCheck;
    });
  }

  /** As in other background jobs, corruption or a repeated I/O error makes the engine read-only. */
  #handleError(error: unknown): void {
    const { scheduler } = this.#deps;
    // Without a manifest, each retry would leave its output tables on the disk.
    if (this.#isActive && scheduler.hasManifestFailed) scheduler.fail(error);
    // No caller has seen this failure of the WAL. As a background failure, `close` reports it.
    if (isEngineError(error, "LOG_FAILED")) scheduler.fail(error);
    if (this.#isActive && !isDiskFullError(error) && !isResourceShortage(error)) {
      if (isEngineError(error, "CORRUPTION") || this.#didLastCheckFail) scheduler.fail(error);
      this.#didLastCheckFail = true;
    }
    // Resume with expiry checks. They need no flush, so they can free space on a full disk.
    this.#pauseFullChecks(retryDelayMs + fullCheckIntervalMs);
    this.#scheduleCheck(retryDelayMs);
  }

  #pauseFullChecks(ms: number): void {
    const untilMs = this.#deps.clock.elapsed() + Math.min(ms, fullCheckPauseMsMax);
    this.#fullChecksPausedUntilMs = Math.max(this.#fullChecksPausedUntilMs, untilMs);
  }

  async #check(): Promise<void> {
    const { tree, settings, scheduler } = this.#deps;
    scheduler.checkReadCost();
    const writtenBytes = tree.sequence - this.#lastCheckSequence;
    this.#lastCheckSequence = tree.sequence;
    const isBusy = writtenBytes > busyMemtableFraction * settings.memtableBytes;
    await this.#checkTables(isBusy);
    await this.#checkBlobFiles(isBusy ? busyBlobGarbageFractionMin : garbageFractionMin);
  }

  async #checkBlobFiles(fraction: number): Promise<void> {
    const { tree, settings, clock, scheduler } = this.#deps;
    const { version } = tree.tableSet;
    const last = this.#lastBlobCheck;
    if (last?.version === version && last.fraction <= fraction && clock.elapsed() < last.untilMs)
      return;
    const files = blobFilesWithGarbage(version, fraction);
    const bytes = files.reduce((sum, file) => sum + garbageBytes(file), 0);
    const isEnough = bytes > 0 && bytes >= garbageBytesMin(version, settings.memtableBytes);
    if (!isEnough || !isWorthRelocating(version, files, garbageFractionMin)) {
      this.#lastBlobCheck = { version, fraction, untilMs: Number.POSITIVE_INFINITY };
      return;
    }
    try {
      await this.collectBlobFiles(files);
    } catch (error) {
      // `#handleError` would postpone the full checks at every retry. Only they find new deletes,
      // which reduce the values to copy.
      if (!isDiskFullError(error) || scheduler.hasManifestFailed) throw error;
      this.#lastBlobCheck = { version, fraction, untilMs: clock.elapsed() + retryDelayMs };
    }
  }

  async #checkTables(isBusy: boolean): Promise<void> {
    const { tree, clock, settings } = this.#deps;
    const isFull = this.#startFullCheckIfDue(isBusy);
    const { version } = tree.tableSet;
    const now = clock.now();
    const snapshots = this.#deps.snapshots();
    const readState = JSON.stringify([tree.sequence, snapshots]);
    const clean = this.#cleanCheck;
    if (clean?.version === version && clean.readState === readState && now < clean.nextExpiry)
      return;

    if (isFull) this.#estimator.retryFailedReads();
    const tablesMax = isFull ? this.#nextTableLimit() : 0;
    const estimates = await this.#estimate(version, snapshots, now, tablesMax);
    if (isFull)
      this.#pauseFullChecks(fullCheckPauseFactor * (clock.elapsed() - this.#lastFullCheckMs));
    const targets = selectTargets(estimates, version, settings.memtableBytes);
    const isComplete = tablesMax >= version.levels.flat().length;
    if (targets.length > 0) {
      // Heavy writes flush the memtable anyway, and waiting for an empty flush queue could starve.
      await this.#reclaim(isBusy ? targets.filter(({ needsFlush }) => !needsFlush) : targets);
    } else if (isFull && isComplete && !this.#estimator.hasFailedReads) {
      this.#cleanCheck = { version, readState, nextExpiry: nextExpiryAfter(now, estimates) };
    }
    if (isFull) this.#didLastCheckFail = false;
  }

  #startFullCheckIfDue(isBusy: boolean): boolean {
    const { clock } = this.#deps;
    const intervalMs = isBusy ? busyFullCheckIntervalMs : fullCheckIntervalMs;
    const elapsedMs = clock.elapsed();
    if (elapsedMs < this.#fullChecksPausedUntilMs) return false;
    if (elapsedMs - this.#lastFullCheckMs < intervalMs) return false;
    this.#lastFullCheckMs = elapsedMs;
    return true;
  }

  /**
   * Returns how many tables a full check examines. The first sample of a table reads about 1 % of
   * it, so after a lazy open each check adds one table.
   */
  #nextTableLimit(): number {
    const { tree, settings } = this.#deps;
    this.#fullCheckCount += 1;
    const isLazy =
      settings.tuning.opensLazily && tree.sequence - this.#openedSequence < lazyWrittenBytesMax;
    return isLazy ? this.#fullCheckCount : Number.POSITIVE_INFINITY;
  }

  /** Examines the first `tablesMax` tables and those with expired entries. 0 is an expiry check. */
  async #estimate(version: Version, snapshots: SnapshotMark[], now: number, tablesMax: number) {
    const isFull = tablesMax > 0;
    let tableCount = 0;
    const retention = new VersionRetention(snapshots, now);
    const estimates = isFull ? [this.#estimator.estimateMemtable(retention)] : [];
    for (const [level, tables] of version.levels.entries()) {
      for (const table of tables) {
        const hasExpiredEntries = table.firstExpiry > 0 && table.firstExpiry <= now;
        tableCount += 1;
        if (tableCount > tablesMax && !hasExpiredEntries) continue;
        await this.#yieldIfDue();
        if (!this.#isActive) return [];
        estimates.push(await this.#estimator.estimateTable(table, level, retention, isFull));
      }
    }
    return estimates;
  }

  /** Merges the shadowing entries down into the targets, then rewrites the remaining targets. */
  async #reclaim(targets: readonly GarbageEstimate[]): Promise<void> {
    const { limits } = this.#deps.settings.tuning;
    if (this.#isActive && targets.some(({ needsFlush }) => needsFlush)) await this.#deps.flush();
    const batch = new Set(targets.flatMap(({ table }) => table ?? []));
    for (let level = 0; level < levelCount - 1; level++) {
      for (const table of await this.#findShadowingTables(targets, level)) {
        await this.#compact((version) => planPushDown(version, limits, level, table, [...batch]));
      }
    }
    for (const table of this.#deps.tree.tableSet.version.levels.flat()) {
      if (batch.has(table))
        await this.#compact((version) => planRewrite(version, limits, table, batch));
    }
  }

  async #findShadowingTables(targets: readonly GarbageEstimate[], level: number) {
    const tables = new Set<TableInfo>();
    for (const target of targets) {
      if (target.level <= level || target.shadowedKeys.length === 0) continue;
      await this.#yieldIfDue();
      if (!this.#isActive) break;
      for (const key of target.shadowedKeys) {
        for (const table of await this.#estimator.tablesWithKey(level, key)) tables.add(table);
      }
    }
    return tables;
  }

  /** Called once per table. Lets the event loop run if the engine has used up its time slice. */
  async #yieldIfDue(): Promise<void> {
    const { budget } = this.#deps;
    if (budget.shouldYield(sampleCount)) await budget.resolveNextTurn(undefined);
  }

  /** Compacts a single table, so that size-triggered compactions can run before the next one. */
  async #compact(plan: (version: Version) => CompactionPlan | undefined): Promise<void> {
    const { scheduler, tree } = this.#deps;
    const next = () => (this.#isActive ? plan(tree.tableSet.version) : undefined);
    // `next` returns undefined once the table has left its level.
    if (next() !== undefined) await scheduler.runManualCompaction(next);
  }
}

/** Selects the tables and memtable that are mostly garbage, if they hold enough of it together. */
function selectTargets(
  estimates: readonly GarbageEstimate[],
  version: Version,
  memtableBytes: number,
): GarbageEstimate[] {
  const targets = estimates.filter(
    (each) =>
      each.garbageBytes > garbageFractionMin * (each.table ?? each).bytes &&
      each.garbageBytes > referencedGarbageFractionMin * each.bytes,
  );
  const bytes = targets.reduce((sum, target) => sum + target.garbageBytes, 0);
  return bytes > 0 && bytes >= garbageBytesMin(version, memtableBytes) ? targets : [];
}

/**
 * The least garbage that is reclaimed: a tenth of the database, limited to between 1/16 and 4
 * memtables. Without this minimum, updates of a few hot keys would cause a flush and a rewrite of
 * level 1 at every full check.
 */
function garbageBytesMin(version: Version, memtableBytes: number): number {
  const databaseBytes = liveFiles(version).reduce((sum, { bytes }) => sum + bytes, 0);
  return Math.min(Math.max(databaseBytes / 10, memtableBytes / 16), 4 * memtableBytes);
}

function nextExpiryAfter(now: number, estimates: readonly GarbageEstimate[]): number {
  let next = Number.POSITIVE_INFINITY;
  for (const { expiries } of estimates) {
    for (const expiry of expiries) if (expiry > now && expiry < next) next = expiry;
  }
  return next;
}
