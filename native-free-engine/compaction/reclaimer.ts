/**
 * Finds deleted, overwritten and expired data, which size-triggered compaction would keep until more
 * data is written, and offers the scheduler the compactions that free it.
 *
 * Example: a program deletes most keys of a table in the last level, and then stops writing. The
 * tombstones fit in the memtable, so no size limit starts a compaction. The next full check finds
 * that the tombstones shadow (hide) most of the table's sampled entries (garbage.ts). It flushes
 * the memtable, and merges the tombstones down level by level, until a merge drops the deleted
 * values.
 *
 * A background timer runs two kinds of check:
 * - An expiry check examines only the tables with expired entries. It keeps up with TTL streams.
 * - A full check examines the memtable and all tables, including entries shadowed by newer ones.
 *   While puts are rejected, every check is a full one. `reclaimIfLow` asks for one such check.
 *
 * A compaction that drops a blob reference leaves the value as garbage in its blob file. That amount
 * is known exactly, and every check then collects the blob files that have enough of it.
 *
 * Writes that no full check has seen get a smaller check in `close()`.
 *
 * Each compaction either drops entries or moves them down a level, so the work ends after writes do.
 */

import { sampleCount } from "../base/entry-sample.ts";
import { levelCount } from "../base/limits.ts";
import type { RepairHooks } from "../base/repair-hooks.ts";
import type { BlobFileUsage } from "../blob/usage.ts";
import { type Clock, discardTime } from "../env/clock.ts";
import type { DiskSpaceMonitor } from "../env/disk-space.ts";
import type { EventLoopBudget } from "../env/event-loop-budget.ts";
import { isEngineError } from "../errors.ts";
import { type SnapshotMark, VersionRetention } from "../iterator/visibility.ts";
import type { Version } from "../manifest/version.ts";
import type { EngineSettings } from "../options.ts";
import type { LsmTree } from "../read/tree.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import type { BackgroundErrors, WorkKind } from "./background-errors.ts";
import { collectBlobFiles } from "./blob-collector.ts";
import { firstFilesWithin } from "./blob-relocation.ts";
import { type GarbageEstimate, GarbageEstimator } from "./garbage.ts";
import {
  databaseBytes,
  type GarbageState,
  garbageBytesFloor,
  idleWrittenBytesMax,
  type Load,
  selectBlobFiles,
  selectTables,
} from "./garbage-targets.ts";
import type { JobRunner } from "./job-runner.ts";
import { planPushDown, planRewrite } from "./picker.ts";
import type { PlanSource } from "./policy.ts";
import type { JobScheduler } from "./scheduler.ts";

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
const fullDiskPauseFactor = 2;
const fullCheckPauseMsMax = 40_000;
/** With `opensLazily`, full checks sample all tables once this many bytes have been written. */
const lazyWrittenBytesMax = 256 << 10;
/** A step of the check in `close()` samples at most this many tables, and 4 times `tableBytes`. */
const closingTablesMax = 32;
const closingFullTablesMax = 4;
const closingStepsMax = 8;

interface SpaceReclaimerDeps {
  readonly clock: Clock;
  readonly budget: EventLoopBudget;
  readonly settings: EngineSettings;
  readonly diskSpace: DiskSpaceMonitor;
  readonly hashSeed: number;
  readonly tree: LsmTree;
  readonly scheduler: JobScheduler;
  readonly jobs: JobRunner;
  readonly errors: BackgroundErrors;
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
  /** The state of the check that `reclaimIfLow` asked for. */
  #isLowSpaceCheckDue = false;
  #isLowSpaceCheckRunning = false;
  #lastFullCheckMs = 0;
  #fullChecksPausedUntilMs = 0;
  #lastCheckSequence = 0;
  #lastFullCheckSequence: number;
  readonly #openedSequence: number;
  /** The writes below this sequence number precede the open, or a full check without heavy writes. */
  #checkedSequence: number;
  #fullCheckCount = 0;
  /** The last full check that found no work. Checks are skipped while its result still holds. */
  #cleanCheck: { version: Version; readState: string; nextExpiry: number } | undefined;
  /** For each load, the last version in which no blob file needed collection. */
  readonly #cleanBlobVersions = new Map<Load, Version>();

  constructor(deps: SpaceReclaimerDeps) {
    this.#deps = deps;
    this.#estimator = new GarbageEstimator(deps.tree, deps.hashSeed, deps.repair);
    this.#openedSequence = deps.tree.sequence;
    this.#checkedSequence = deps.tree.sequence;
    this.#lastFullCheckSequence = deps.tree.sequence;
  }

  start(): void {
    this.#lastFullCheckMs = this.#deps.clock.elapsed();
    this.#scheduleCheck();
  }

  /** Cancels the timer and waits for the current step of a running check. Never rejects. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    this.#cancelTimer?.();
    await this.#runningCheck;
  }

  /**
   * Frees garbage in a program that ends before the next full check. Call after `stop`. Never
   * rejects, because the work is optional.
   */
  async checkBeforeClose(): Promise<void> {
    const { tree, clock, repair } = this.#deps;
    const state = this.#garbageState("closing");
    const hasExpired = (table: TableInfo): boolean => hasExpiredEntries(table, discardTime(clock));
    const hasKnownGarbage =
      state.version.levels.flat().some(hasExpired) || selectBlobFiles(state).length > 0;
    // A program that runs for longer leaves known garbage to its next run, and closes sooner.
    const mayHaveGarbage =
      tree.sequence > this.#checkedSequence || (this.#fullCheckCount === 0 && hasKnownGarbage);
    // A node's directory has repair hooks, and its restart must not take longer with more data.
    if (repair !== undefined || !mayHaveGarbage) return;
    if (databaseBytes(state.version) < garbageBytesFloor(state)) return;
    this.#isStopped = false;
    await this.#reclaimInSteps().catch(() => {});
    this.#isStopped = true;
  }

  /** Runs the check of `close()` while writes continue. Never rejects. */
  checkNow(): Promise<void> {
    if (this.#deps.diskSpace.isRecoveryPending) return Promise.resolve();
    this.#cancelTimer?.();
    this.#runningCheck = Promise.resolve(this.#runningCheck).then(async () => {
      this.#cancelTimer?.();
      const state = this.#garbageState("closing");
      if (this.isActive && this.#deps.diskSpace.rejectsPuts) await this.#check(true);
      else if (this.isActive && databaseBytes(state.version) >= garbageBytesFloor(state))
        await this.#reclaimInSteps().catch((error) => this.#onError("table-garbage", error));
      this.#scheduleCheck();
    });
    return this.#runningCheck;
  }

  /** If space is low, the next check frees all garbage, although puts may still be accepted. */
  reclaimIfLow(): void {
    this.#isLowSpaceCheckDue = true;
  }

  /** Starts at another table in each run, and ends with the first step that finds no garbage. */
  async #reclaimInSteps(): Promise<void> {
    const { tree, clock, settings } = this.#deps;
    const bytesMax = closingFullTablesMax * settings.tuning.limits.tableBytes;
    const checked = new Set<TableInfo>();
    for (let step = 0; step < closingStepsMax; step++) {
      const state = this.#garbageState("closing");
      const tables = state.version.levels.flat().filter((table) => !checked.has(table));
      const start = Math.floor(clock.now() + tree.sequence) % tables.length;
      let bytes = 0;
      const sampled = [...tables.slice(start), ...tables.slice(0, start)].filter((table, i) => {
        bytes += table.bytes;
        return i === 0 || (i < closingTablesMax && bytes <= bytesMax);
      });
      for (const table of sampled) checked.add(table);
      const targets = selectTables(
        await this.#estimate(state.version, new Set(sampled), true),
        state,
      );
      if (targets.length === 0) break;
      await this.#reclaim(targets, "closing");
    }
    const files = selectBlobFiles(this.#garbageState("closing"));
    await this.#collect(firstFilesWithin(files, closingStepsMax * bytesMax), "closing");
  }

  /** False once the engine is closing or has failed. */
  get isActive(): boolean {
    return !this.#isStopped && this.#deps.errors.failure === undefined;
  }

  #garbageState(load: Load): GarbageState {
    const { tree, settings } = this.#deps;
    return { version: tree.tableSet.version, load, memtableBytes: settings.memtableBytes };
  }

  /** Work that only a lack of space justifies ends once there is space again. */
  #shouldContinue(load: Load): boolean {
    return this.isActive && (load !== "disk-full" || this.#lacksSpace);
  }

  get #lacksSpace(): boolean {
    const { diskSpace } = this.#deps;
    return (
      diskSpace.rejectsPuts || (this.#isLowSpaceCheckRunning && diskSpace.space?.isLow === true)
    );
  }

  #collect(files: readonly BlobFileUsage[], load: Load): Promise<void> {
    const compact = (next: PlanSource) => this.#deps.scheduler.compactGarbage(next);
    return collectBlobFiles(this.#deps, files, () => this.#shouldContinue(load), compact);
  }

  #scheduleCheck(): void {
    if (!this.isActive) return;
    this.#cancelTimer = this.#deps.clock.setBackgroundTimer?.(expiryCheckIntervalMs, () => {
      this.#runningCheck = this.#check().then(() => this.#scheduleCheck());
      return this.#runningCheck;
    });
  }

  #onError(kind: WorkKind, error: unknown): void {
    const { errors } = this.#deps;
    // No caller has seen this failure of the WAL. As a background failure, `close` reports it.
    if (this.isActive || isEngineError(error, "LOG_FAILED")) errors.onError(kind, error);
    // Resume with expiry checks. They need no flush, so they can free space on a full disk.
    if (kind === "table-garbage")
      this.#pauseFullChecks(errors.backoffLeftMs(kind) + fullCheckIntervalMs);
  }

  #pauseFullChecks(ms: number): void {
    const untilMs = this.#deps.clock.elapsed() + Math.min(ms, fullCheckPauseMsMax);
    this.#fullChecksPausedUntilMs = Math.max(this.#fullChecksPausedUntilMs, untilMs);
  }

  async #check(isForced = false): Promise<void> {
    const { tree, settings, errors } = this.#deps;
    this.#isLowSpaceCheckRunning = this.#isLowSpaceCheckDue;
    this.#isLowSpaceCheckDue = false;
    const lacksSpace = this.#lacksSpace;
    const writtenBytes = tree.sequence - this.#lastCheckSequence;
    this.#lastCheckSequence = tree.sequence;
    // On a full disk, heavy writes are deletes, and no later flush may come.
    const isBusy = !lacksSpace && writtenBytes > busyMemtableFraction * settings.memtableBytes;
    const isFull = this.#startFullCheckIfDue(isBusy) || isForced;
    // A pause between full checks only postpones the check for low space.
    this.#isLowSpaceCheckDue = this.#isLowSpaceCheckRunning && lacksSpace && !isFull;
    const isQuiet =
      isFull &&
      tree.sequence - this.#lastFullCheckSequence < idleWrittenBytesMax(this.#garbageState("idle"));
    if (isFull) this.#lastFullCheckSequence = tree.sequence;
    const lightLoad = lacksSpace ? "disk-full" : isQuiet ? "idle" : "normal";
    const load = isBusy ? "busy" : lightLoad;
    try {
      if (errors.backoffLeftMs("table-garbage") === 0) await this.#checkTables(load, isFull);
      if (isFull) errors.clear("table-garbage");
      if (isFull && !isBusy && this.isActive) this.#checkedSequence = this.#lastFullCheckSequence;
    } catch (error) {
      this.#onError("table-garbage", error);
    }
    await this.#checkBlobFiles(load).catch((error) => this.#onError("blob-garbage", error));
  }

  async #checkBlobFiles(load: Load): Promise<void> {
    const { errors, jobs } = this.#deps;
    if (errors.backoffLeftMs("blob-garbage") > 0) return;
    const state = this.#garbageState(load);
    const { version } = state;
    if (this.#cleanBlobVersions.get(load) !== version) {
      const files = jobs.skippedBlobFiles.exclude(version, selectBlobFiles(state));
      if (files.length === 0) this.#cleanBlobVersions.set(load, version);
      await this.#collect(files, load);
    }
    errors.clear("blob-garbage");
  }

  async #checkTables(load: Load, isFull: boolean): Promise<void> {
    const { tree, clock } = this.#deps;
    const { version } = tree.tableSet;
    const now = discardTime(clock);
    const snapshots = this.#deps.snapshots();
    const readState = JSON.stringify([tree.sequence, snapshots, load === "disk-full"]);
    const clean = this.#cleanCheck;
    if (clean?.version === version && clean.readState === readState && now < clean.nextExpiry)
      return;

    if (isFull) this.#estimator.retryFailedReads();
    const tablesMax = isFull ? this.#nextTableLimit() : 0;
    const tables = version.levels.flat();
    const sampled = tables.filter((table, i) => i < tablesMax || hasExpiredEntries(table, now));
    const estimates = await this.#estimate(version, new Set(sampled), isFull);
    const pauseFactor = load === "disk-full" ? fullDiskPauseFactor : fullCheckPauseFactor;
    if (isFull) this.#pauseFullChecks(pauseFactor * (clock.elapsed() - this.#lastFullCheckMs));
    const targets = selectTables(estimates, { ...this.#garbageState(load), version });
    const isComplete = tablesMax >= tables.length && (load === "idle" || load === "disk-full");
    if (targets.length > 0) {
      // Heavy writes flush the memtable anyway, and waiting for an empty flush queue could starve.
      await this.#reclaim(
        load === "busy" ? targets.filter(({ needsFlush }) => !needsFlush) : targets,
        load,
      );
    } else if (isFull && isComplete && !this.#estimator.hasFailedReads) {
      this.#cleanCheck = { version, readState, nextExpiry: nextExpiryAfter(now, estimates) };
    }
  }

  #startFullCheckIfDue(isBusy: boolean): boolean {
    const { clock } = this.#deps;
    const lightIntervalMs = this.#lacksSpace ? 0 : fullCheckIntervalMs;
    const intervalMs = isBusy ? busyFullCheckIntervalMs : lightIntervalMs;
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
    return isLazy && !this.#lacksSpace ? this.#fullCheckCount : Number.POSITIVE_INFINITY;
  }

  /** Only a full check examines the memtable, and looks for newer versions of the sampled keys. */
  async #estimate(version: Version, sampled: ReadonlySet<TableInfo>, isFull: boolean) {
    const retention = new VersionRetention(this.#deps.snapshots(), discardTime(this.#deps.clock));
    const estimates = isFull ? [this.#estimator.estimateMemtable(retention)] : [];
    for (const [level, tables] of version.levels.entries()) {
      for (const table of tables) {
        if (!sampled.has(table)) continue;
        await this.#yieldIfDue();
        if (!this.isActive) return [];
        estimates.push(await this.#estimator.estimateTable(table, level, retention, isFull));
      }
    }
    return estimates;
  }

  /** Merges the shadowing entries down into the targets, then rewrites the remaining targets. */
  async #reclaim(targets: readonly GarbageEstimate[], load: Load): Promise<void> {
    const { limits } = this.#deps.settings.tuning;
    if (this.isActive && targets.some(({ needsFlush }) => needsFlush)) await this.#deps.flush();
    const batch = new Set(targets.flatMap(({ table }) => table ?? []));
    for (let level = 0; level < levelCount - 1; level++) {
      for (const table of await this.#findShadowingTables(targets, level)) {
        await this.#compact(load, (version) =>
          planPushDown(version, limits, level, table, [...batch]),
        );
      }
    }
    for (const table of this.#deps.tree.tableSet.version.levels.flat()) {
      if (batch.has(table))
        await this.#compact(load, (version) => planRewrite(version, limits, table, batch));
    }
  }

  async #findShadowingTables(targets: readonly GarbageEstimate[], level: number) {
    const tables = new Set<TableInfo>();
    for (const target of targets) {
      if (target.level <= level || target.shadowedKeys.length === 0) continue;
      await this.#yieldIfDue();
      if (!this.isActive) break;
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

  async #compact(load: Load, plan: PlanSource): Promise<void> {
    const { scheduler, jobs, tree } = this.#deps;
    const next: PlanSource = (version) => (this.#shouldContinue(load) ? plan(version) : undefined);
    // `next` returns undefined once the table has left its level.
    while (next(tree.tableSet.version) !== undefined)
      await jobs.withBorrowedReserve(() => scheduler.compactGarbage(next));
  }
}

function hasExpiredEntries({ firstExpiry }: TableInfo, now: number): boolean {
  return firstExpiry > 0 && firstExpiry <= now;
}

function nextExpiryAfter(now: number, estimates: readonly GarbageEstimate[]): number {
  let next = Number.POSITIVE_INFINITY;
  for (const { expiries } of estimates) {
    for (const expiry of expiries) if (expiry > now && expiry < next) next = expiry;
  }
  return next;
}
