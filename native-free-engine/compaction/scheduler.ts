/**
 * Schedules flushes and compactions. At most one flush and one compaction run at a time. Memtables
 * are flushed oldest first. A version edit takes effect only after it is synced to the manifest.
 */

import { assert } from "../base/assert.ts";
import type { RepairHooks } from "../base/repair-hooks.ts";
import { type BlobFileUsage, referencedBlobBytes, totalReferencedBytes } from "../blob/usage.ts";
import type { Clock } from "../env/clock.ts";
import type { DescriptorCache } from "../env/descriptor-cache.ts";
import type { DirectoryGuard } from "../env/directory-guard.ts";
import { type DiskSpaceMonitor, isDiskFullError } from "../env/disk-space.ts";
import { TransientRetries } from "../env/retries.ts";
import {
  EngineError,
  errorMessage,
  isFileDamage,
  isResourceShortage,
  transientWriteError,
  wrapSystemError,
} from "../errors.ts";
import type { SnapshotMark } from "../iterator/visibility.ts";
import type { RollingManifest } from "../manifest/manifest.ts";
import { type TableCache, TableSet } from "../manifest/table-set.ts";
import {
  applyEdit,
  estimateUncompressedBytes,
  type KeyBounds,
  overlaps,
  totalTableBytes,
  type VersionEdit,
} from "../manifest/version.ts";
import type { SpareBuffers } from "../memtable/buffers.ts";
import type { Segment } from "../memtable/memtable.ts";
import { blobFileBytesOf, type EngineSettings, tableFormatFor } from "../options.ts";
import type { LsmTree } from "../read/tree.ts";
import type { MetadataByTable } from "../sstable/metadata.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import type { GroupCommit } from "../write/group-commit.ts";
import { createDeferred, type Deferred } from "../write/wal-syncer.ts";
import { selectRelocations } from "./blob-relocation.ts";
import { withoutExpiredTables } from "./expired-inputs.ts";
import { IdleDetector } from "./idle-detector.ts";
import type { Job, JobResult } from "./job.ts";
import { level0Backlog, writePressure } from "./level-sizes.ts";
import type { CompactionPlan } from "./picker.ts";
import { CompactionPolicy, type PickedCompaction } from "./policy.ts";
import { SkippedBlobFiles } from "./skipped-blob-files.ts";
import { CompactionSpaceLimiter } from "./space-limiter.ts";
import { runSubcompactions, splitCompaction } from "./subcompactions.ts";
import type { Workers } from "./workers.ts";

const diskFullRetryMs = 500;
/** Initial value and sample weight for the moving average of flush and compaction throughput. */
const initialBytesPerMs = 100_000;
const throughputSampleWeight = 0.3;
/** In a steady state, writers wait for half of the time at this write stall intensity. */
const parallelStallIntensityMin = 0.25;
/** Attempts per flush or compaction. Retrying is safe because a failed job keeps its inputs. */
const attemptsMax = 2;
/** Minimum delay before restarting a job that ran out of file descriptors or threads. */
const pausedJobRestartDelayMs = 500;

export interface JobSchedulerDeps {
  readonly directory: string;
  readonly directoryGuard?: DirectoryGuard | undefined;
  readonly settings: EngineSettings;
  readonly hashSeed: number;
  readonly clock: Clock;
  readonly workers: Workers;
  readonly tree: LsmTree;
  readonly diskSpace: DiskSpaceMonitor;
  readonly getGroupCommit: () => GroupCommit;
  readonly tableCache: TableCache;
  readonly cache: { readonly filterSkips: number };
  readonly descriptorCache: DescriptorCache;
  /** Undefined in read-only mode, where no background jobs run. */
  readonly manifest: RollingManifest | undefined;
  readonly allocateFileNumber: () => number;
  readonly snapshots: () => SnapshotMark[];
  /** Called once a memtable has been flushed and its table is recorded in the manifest. */
  readonly onFlushed: (segment: Segment) => void;
  /** Called when writes have stopped and no compaction remains. Never called after `drain`. */
  readonly onIdle: () => void;
  /** Buffers of a flushed memtable, kept for reuse by a new memtable. */
  readonly spareBuffers: SpareBuffers;
  /** Returns the next unused file number without allocating it. */
  readonly nextFile: () => number;
  readonly repair?: RepairHooks | undefined;
}

export class JobScheduler {
  readonly #deps: JobSchedulerDeps;
  readonly counters = {
    flushes: 0,
    flushBytesWritten: 0,
    compactions: 0,
    compactionBytesRead: 0,
    compactionBytesWritten: 0,
    trivialMoves: 0,
  };
  /** Set while a damaged table awaits online repair. Flushes and writes continue. */
  isCompactionPaused = false;
  readonly skippedBlobFiles = new SkippedBlobFiles();
  /** For each running `findDroppedBlobs`, its key range and the files found so far. */
  readonly #droppedBlobWatchers = new Set<{ bounds: KeyBounds; files: Set<number> }>();
  readonly #idleDetector: IdleDetector;
  readonly #diskSpaceLimiter: CompactionSpaceLimiter;
  readonly #policy: CompactionPolicy;
  #runningFlush: Promise<void> | undefined;
  #runningCompaction: Promise<void> | undefined;
  /** Defined while compactions make progress. Resolves when the next starts, or none follows. */
  #compactionStep: Deferred | undefined;
  #manifestEditQueue: Promise<void> = Promise.resolve();
  #manualCompactionCount = 0;
  #stopping = false;
  /** Set while the engine closes: flushes continue, but no compaction starts. */
  #draining = false;
  /** Set while manual compactions may run although the engine is closing. */
  #isFinishing = false;
  /** The disk-full error that stopped flushing during close. */
  #diskFullFailure: { readonly error: unknown } | undefined;
  readonly #resourceShortageRetries: Record<Job["kind"], TransientRetries>;
  /**
   * The error that paused flushes or compactions when file descriptors or threads ran out. A later
   * write restarts the job. There is no retry timer, because a timer would keep the process alive.
   */
  readonly #pauseErrorByJobKind = new Map<Job["kind"], unknown>();
  #pausedAt = 0;
  #isIdleCheckScheduled = false;
  #failure: Error | undefined;
  #writeStallIntensity = 0;
  /** Throughput of flushes and of level 0 compactions, in bytes per millisecond. */
  #flushBytesPerMs = initialBytesPerMs;
  #compactionBytesPerMs = initialBytesPerMs;
  /** Time spent on deeper levels since the last level 0 compaction, which had to wait for them. */
  #deeperCompactionMs = 0;

  constructor(deps: JobSchedulerDeps) {
    this.#deps = deps;
    this.#resourceShortageRetries = {
      flush: new TransientRetries(deps.clock),
      compaction: new TransientRetries(deps.clock),
    };
    const { settings, tree, cache } = deps;
    this.#policy = new CompactionPolicy(settings.tuning, tree.tableSet.version, () => ({
      filterSkips: cache.filterSkips,
      extraScanSeeks: tree.extraScanSeeks,
    }));
    this.#idleDetector = new IdleDetector(deps);
    this.#diskSpaceLimiter = new CompactionSpaceLimiter(deps.diskSpace);
  }

  get isStopping(): boolean {
    return this.#stopping;
  }

  get failure(): Error | undefined {
    return this.#failure;
  }

  /** Whether a manifest write has failed, after which no job can install its result. */
  get hasManifestFailed(): boolean {
    return this.#deps.manifest?.failure !== undefined;
  }

  /** Number of pending or running flushes, plus 1 if a compaction is running. */
  get pendingJobCount(): number {
    return this.#deps.tree.sealedSegments.length + (this.#runningCompaction === undefined ? 0 : 1);
  }

  /**
   * Write delay in milliseconds per byte, proportional to the flush or compaction backlog. When the
   * backlog is at half its limit, writes run only as fast as the background jobs.
   */
  get stallMsPerByte(): number {
    const { tree, settings } = this.#deps;
    const compacting = (2 * this.#writeStallIntensity) / this.#compactionBytesPerMs;
    if (tree.sealedSegments.length < settings.tuning.sealedMax) return compacting;
    // The flush queue is full, so writes will block when the active memtable fills. Slow writes
    // down gradually before they block.
    const fillRatio = Math.min(1, tree.activeSegment.memtable.end / settings.memtableBytes);
    return Math.max(compacting, (2 * fillRatio) / this.#flushBytesPerMs);
  }

  /** Called after writes. Restarts jobs that paused for lack of file descriptors or threads. */
  onWritten(): void {
    if (this.#pauseErrorByJobKind.size === 0) return;
    if (this.#deps.clock.elapsed() - this.#pausedAt < pausedJobRestartDelayMs) return;
    this.scheduleFlush();
    this.scheduleCompaction();
  }

  /** Called periodically. Starts a compaction if reads search too many sorted runs. */
  checkReadCost(): void {
    const picked = this.#policy.pickForReads(this.#deps.tree.tableSet.version);
    if (picked !== undefined) this.scheduleCompaction();
  }

  /** Slow writes cause a job every few checks, and a new thread would compile its code each time. */
  retainWorkers(): void {
    this.#deps.workers.retain?.();
  }

  /** Starts flushing the immutable memtables, unless a flush is already running. */
  scheduleFlush(): void {
    if (this.#runningFlush !== undefined || this.#stopping) return;
    if (this.#failure !== undefined || this.#diskFullFailure !== undefined) return;
    this.#pauseErrorByJobKind.delete("flush");
    this.#runningFlush = this.#flushAll().finally(() => {
      this.#runningFlush = undefined;
      if (this.#pauseErrorByJobKind.has("flush")) {
        this.#deps
          .getGroupCommit()
          .rejectStalledWrites(transientWriteError(this.#pauseErrorByJobKind.get("flush")));
        return;
      }
      // Another memtable may have become immutable after the flush loop exited.
      if (this.#deps.tree.sealedSegments.length > 0) this.scheduleFlush();
    });
  }

  /** Starts compacting if any level needs it and no compaction is running. */
  scheduleCompaction(): void {
    if (this.#runningCompaction !== undefined || this.#manualCompactionCount > 0) return;
    if (this.#draining || this.#failure !== undefined || this.isCompactionPaused) return;
    this.#pauseErrorByJobKind.delete("compaction");
    this.#runningCompaction = this.#compactAll().finally(() => {
      this.#runningCompaction = undefined;
      this.#endCompactionStep();
      if (this.#pauseErrorByJobKind.has("compaction")) return;
      this.#scheduleIdleCheck();
      // A flush may have finished after the compaction loop exited.
      if (this.#pickCompaction() !== undefined) this.scheduleCompaction();
    });
  }

  /**
   * Runs each plan that `next` returns. Automatic compaction is suspended in the meantime, except
   * that it gets every second turn while writes are stalled.
   */
  runManualCompaction(next: () => CompactionPlan | undefined): Promise<void> {
    return this.runExclusively(async () => {
      for (let plan = next(); plan !== undefined && !this.#stopping; plan = next()) {
        await this.#executePlan(plan);
        if (this.#writeStallIntensity === 0 || this.#draining || this.isCompactionPaused) continue;
        const automatic = this.#policy.pickBySize(this.#deps.tree.tableSet.version);
        if (automatic !== undefined) await this.#executePlan(automatic);
      }
    });
  }

  /** Runs manual compactions that free space. See `DiskSpaceMonitor.lendReserve`. */
  withBorrowedReserve(work: () => Promise<void>): Promise<void> {
    const { diskSpace, tableCache } = this.#deps;
    return diskSpace.lendReserve(() => work().finally(() => tableCache.waitForRemovals()));
  }

  /** Returns the blob files of the values in `bounds` that any compaction dropped during `work`. */
  async findDroppedBlobs(bounds: KeyBounds, work: () => Promise<void>): Promise<Set<number>> {
    const watcher = { bounds, files: new Set<number>() };
    this.#droppedBlobWatchers.add(watcher);
    try {
      await work();
      return watcher.files;
    } finally {
      this.#droppedBlobWatchers.delete(watcher);
    }
  }

  /** Lets the manual compactions of `work` run after `drain`. */
  async finishWith(work: () => Promise<void>): Promise<void> {
    this.#isFinishing = true;
    try {
      await work();
    } finally {
      this.#isFinishing = false;
    }
  }

  /** Runs `work` while no other compaction runs. */
  async runExclusively(work: () => Promise<void>): Promise<void> {
    this.#manualCompactionCount += 1;
    try {
      while (this.#runningCompaction !== undefined) await this.#runningCompaction;
      const running = work();
      this.#runningCompaction = running.catch(() => {});
      try {
        await running;
      } finally {
        this.#runningCompaction = undefined;
        this.#endCompactionStep();
      }
    } finally {
      this.#manualCompactionCount -= 1;
      this.scheduleCompaction();
    }
  }

  /** Resolves when all immutable memtables are flushed. Rejects if flushing fails or pauses. */
  async waitForFlushes(): Promise<void> {
    while (this.#deps.tree.sealedSegments.length > 0) {
      if (this.#failure !== undefined) throw this.#failure;
      if (this.#diskFullFailure !== undefined) throw this.#diskFullFailure.error;
      this.scheduleFlush();
      await this.#runningFlush;
      if (this.#pauseErrorByJobKind.has("flush")) throw this.#pauseErrorByJobKind.get("flush");
    }
    if (this.#failure !== undefined) throw this.#failure;
  }

  /** Prepares for close: starts no more compactions and stops retrying on a full disk. */
  drain(): void {
    this.#draining = true;
  }

  /** Waits for running jobs and starts no new ones. Never rejects. */
  async stop(): Promise<void> {
    this.#draining = true;
    this.#stopping = true;
    await Promise.allSettled([this.#runningFlush, this.#runningCompaction]);
    await this.#manifestEditQueue;
  }

  /** Appends an edit to the manifest, then installs the resulting version. */
  installEdit(edit: VersionEdit, metadataByTable?: MetadataByTable): Promise<void> {
    const done = this.#manifestEditQueue.then(async () => {
      const { tree, tableCache, manifest, nextFile, settings } = this.#deps;
      assert(manifest !== undefined, "cannot edit the manifest of a read-only database");
      const version = applyEdit(tree.tableSet.version, edit);
      await manifest.append({ nextFile: nextFile(), ...edit });
      tree.replaceTableSet(new TableSet(tableCache, version, metadataByTable, tree.tableSet));
      this.#writeStallIntensity = writePressure(
        version,
        settings.tuning.limits,
        tree.sealedSegments.length,
      );
    });
    this.#manifestEditQueue = done.catch((error: unknown) => this.#onEditFailed(edit, error));
    return done;
  }

  /** Starts a new manifest, which has no record of the files that have been removed. */
  rollManifest(): Promise<void> {
    this.#deps.manifest!.isRollDue = true;
    return this.installEdit({ added: [], removed: [] });
  }

  /** Deletes the new tables of an edit that did not fit on the disk. Its retry writes them again. */
  #onEditFailed({ added }: VersionEdit, error: unknown): void {
    if (!isDiskFullError(error) || this.hasManifestFailed) return;
    const { tree, tableCache } = this.#deps;
    for (const { table } of added) {
      if (tree.tableSet.handle(table.number) === undefined) tableCache.removeUninstalled(table);
    }
  }

  async #flushAll(): Promise<void> {
    const { tree } = this.#deps;
    for (let attempts = 1; tree.sealedSegments.length > 0 && !this.#stopping; ) {
      if (this.#isLevel0Full) {
        await this.#compactionStep?.promise;
        continue;
      }
      const segment = tree.sealedSegments.at(-1)!;
      try {
        await this.#flushSegment(segment);
        attempts = 1;
      } catch (error) {
        if (this.#pauseOnResourceShortage("flush", error)) return;
        if (!(await this.#handleJobError(error, attempts))) return;
        attempts += 1;
      }
    }
  }

  /**
   * Whether flushes must wait for compaction, which blocks writes once the memtables are full.
   * Delayed acknowledgements alone do not limit level 0, because they do not slow down independent
   * writers. Flushes never wait for a compaction that is paused or failing.
   */
  get #isLevel0Full(): boolean {
    if (this.#compactionStep === undefined || this.#draining) return false;
    const { tree, settings } = this.#deps;
    return level0Backlog(tree.tableSet.version) >= settings.tuning.limits.l0StopAt;
  }

  #endCompactionStep(): void {
    this.#compactionStep?.resolve();
    this.#compactionStep = undefined;
  }

  async #flushSegment(segment: Segment): Promise<void> {
    const { tree, getGroupCommit, onFlushed } = this.#deps;
    if (this.#deps.repair !== undefined) await this.#deps.repair.beforeFlush();
    const { memtable } = segment;
    const newer =
      tree.sealedSegments[tree.sealedSegments.indexOf(segment) - 1] ?? tree.activeSegment;
    const startMs = this.#deps.clock.elapsed();
    const splitKeys = this.#policy.nextFlushSplitKeys(tree.tableSet);
    const common = this.#commonJobFields(0);
    const spareNumberCount = Math.max(0, Math.round(memtable.end / common.blobFileBytes) - 1);
    const length = 1 + splitKeys.length + spareNumberCount;
    const numbers = Array.from({ length }, this.#deps.allocateFileNumber);
    const result = await this.#runJobWithRetries({
      kind: "flush",
      ...common,
      number: numbers[0]!,
      spareNumberCount,
      splitKeys,
      arena: memtable.arena,
      end: memtable.end,
      firstSequence: memtable.firstSequence,
    });
    const added = result.tables.map((table) => ({ level: 0, table }));
    const { logNumber, firstSequence } = newer.memtable;
    const edit = { added, removed: [], logNumber, lastSequence: firstSequence };
    await this.installEdit(edit, result.metadataByTable);
    this.#flushBytesPerMs = this.#updatedAverage(this.#flushBytesPerMs, memtable.end, startMs);
    this.#policy.onFlushed();
    this.counters.flushes += 1;
    this.counters.flushBytesWritten += result.bytesWritten;
    tree.sealedSegments = tree.sealedSegments.filter((other) => other !== segment);
    onFlushed(segment);
    getGroupCommit().onSegmentFlushed(segment);
    getGroupCommit().resumeStalledWrites();
    this.scheduleCompaction();
  }

  async #compactAll(): Promise<void> {
    for (let attempts = 1; !this.#draining && this.#manualCompactionCount === 0; ) {
      const picked = this.#pickCompaction();
      if (picked === undefined) {
        if (!this.#idleDetector.isIdle) return;
        // Release the spare memtable buffers to the garbage collector.
        this.#deps.spareBuffers.clear();
        this.#deps.onIdle();
        return;
      }
      try {
        const startMs = this.#deps.clock.elapsed();
        await this.#executePlan(picked.plan);
        this.#policy.onCompacted(picked, this.#deps.tree.tableSet.version);
        if (picked.reason === "size") this.#updateCompactionRate(picked.plan, startMs);
        attempts = 1;
      } catch (error) {
        this.#endCompactionStep();
        if (this.#pauseOnResourceShortage("compaction", error)) return;
        if (this.#draining || !(await this.#handleJobError(error, attempts))) return;
        attempts += 1;
      }
    }
  }

  #pickCompaction(): PickedCompaction | undefined {
    return this.#policy.pick(this.#deps.tree.tableSet.version, this.#idleDetector.isIdle);
  }

  /** Measures how fast data leaves level 0, which is the rate that writes can sustain. */
  #updateCompactionRate(plan: CompactionPlan, startMs: number): void {
    if (plan.kind === "move") return;
    if (plan.from > 0) {
      this.#deeperCompactionMs += this.#deps.clock.elapsed() - startMs;
      return;
    }
    const level0 = new Set(plan.removed.filter(({ level }) => level === 0).map((t) => t.number));
    const inputs = plan.runs.flat().filter(({ number }) => level0.has(number));
    const bytes = inputs.reduce(
      (sum, table) => sum + (table.rawBytes ?? table.bytes) + referencedBlobBytes(table),
      0,
    );
    const sinceMs = startMs - this.#deeperCompactionMs;
    this.#compactionBytesPerMs = this.#updatedAverage(this.#compactionBytesPerMs, bytes, sinceMs);
    this.#deeperCompactionMs = 0;
  }

  async #executePlan(plan: CompactionPlan): Promise<void> {
    this.#endCompactionStep();
    this.#compactionStep = createDeferred();
    if (plan.kind === "move") {
      await this.installEdit(plan.edit);
      this.counters.trivialMoves += 1;
      return;
    }
    const runs = withoutExpiredTables(plan.runs, plan.deeper, (table) =>
      this.#isFullyExpired(table),
    );
    const inputs = runs.flat();
    for (const table of plan.runs.flat().filter((each) => !inputs.includes(each))) {
      for (const { bounds, files } of this.#droppedBlobWatchers)
        if (overlaps(table, bounds))
          for (const { number } of table.blobFiles ?? []) files.add(number);
    }
    if (runs.length === 0) {
      await this.installEdit({ added: [], removed: plan.removed });
      this.counters.compactions += 1;
      return;
    }
    const isManual = this.#manualCompactionCount > 0;
    const relocations = await this.#selectRelocations(inputs, plan.blobTargets);
    try {
      await this.#merge({ ...plan, runs }, relocations, isManual);
    } catch (error) {
      const { tree, repair } = this.#deps;
      // With online repair, a quarantine replaces the file instead.
      if (!isFileDamage(error) || repair?.report(error)) throw error;
      if (!this.skippedBlobFiles.add(tree.tableSet.version, relocations, error)) throw error;
      await this.#executePlan(plan);
    }
  }

  async #selectRelocations(
    inputs: readonly TableInfo[],
    targets: readonly BlobFileUsage[] = [],
  ): Promise<readonly BlobFileUsage[]> {
    if (inputs.every(({ blobFiles }) => blobFiles === undefined)) return [];
    const { diskSpace, tree, settings } = this.#deps;
    const spareBytes = (await diskSpace.compactionBytesAvailable(false)) - totalTableBytes(inputs);
    const { version } = tree.tableSet;
    const skipped = this.skippedBlobFiles;
    const limits = { memtableBytes: settings.memtableBytes, spareBytes };
    return skipped.exclude(
      version,
      selectRelocations(version, inputs, skipped.exclude(version, targets), limits),
    );
  }

  async #merge(
    plan: CompactionPlan & { kind: "merge" },
    relocations: readonly BlobFileUsage[],
    isManual: boolean,
  ): Promise<void> {
    const { settings, tableCache, allocateFileNumber, clock, workers, tree } = this.#deps;
    const { tableBytes } = settings.tuning.limits;
    const { runs, deeper } = plan;
    const relocatedBytes = totalReferencedBytes(relocations);
    const bytes = totalTableBytes(runs.flat()) + relocatedBytes;
    const budget = await this.#diskSpaceLimiter.budgetFor(bytes, tree.tableSet.version, isManual);
    const watchers = [...this.#droppedBlobWatchers];
    const job = {
      kind: "compaction" as const,
      ...this.#commonJobFields(plan.to),
      runs,
      tableBytes,
      deeper,
      splitKeys: this.#policy.splitKeysFor(plan),
      relocations: relocations.map(({ number }) => number),
      watchedRanges: watchers.map(({ bounds }) => bounds),
    };
    const subcompactions = splitCompaction(
      job,
      allocateFileNumber,
      budget.subcompactionBytesMax,
      relocatedBytes,
    );
    const result = await runSubcompactions(subcompactions, {
      run: async (part) => {
        await budget.checkFreeSpace(subcompactions.length);
        return this.#runJobWithRetries({ ...part, isUrgent: this.#writeStallIntensity > 0 });
      },
      shouldContinue: () => !this.#draining || (isManual && this.#isFinishing),
      // Use a second core only while writers mostly wait or the database is idle, because the main
      // thread and flushes need little CPU then.
      mayRunInParallel: () =>
        workers.isParallel &&
        (this.#writeStallIntensity >= parallelStallIntensityMin || this.#idleDetector.isIdle),
      pause: () => clock.sleep(settings.tuning.idleMs),
      discard: ({ tables }) => {
        for (const table of tables) tableCache.removeUninstalled(table);
      },
    });
    if (result === undefined) return;
    const added = result.tables.map((table) => ({ level: plan.to, table }));
    await this.installEdit({ added, removed: plan.removed }, result.metadataByTable);
    this.counters.compactions += 1;
    for (const { files } of watchers)
      for (const number of result.droppedBlobFiles ?? []) files.add(number);
    this.counters.compactionBytesRead += result.bytesRead;
    this.counters.compactionBytesWritten += result.bytesWritten;
  }

  /** Whether `table` has no live value, neither now nor for any open snapshot. */
  #isFullyExpired(table: TableInfo): boolean {
    const { tree, clock, snapshots } = this.#deps;
    const { fullyExpiredAt } = tree.tableSet.handle(table.number)!;
    return fullyExpiredAt <= clock.now() && snapshots().every(({ time }) => fullyExpiredAt <= time);
  }

  /** Adds a job that began at `startMs` to a moving average of bytes per millisecond. */
  #updatedAverage(average: number, bytes: number, startMs: number): number {
    const ms = Math.max(1, this.#deps.clock.elapsed() - startMs);
    return Math.max(1, average + (bytes / ms - average) * throughputSampleWeight);
  }

  async #runJobWithRetries(job: Job): Promise<JobResult> {
    const retries = this.#resourceShortageRetries[job.kind];
    for (;;) {
      const lost = this.#deps.directoryGuard?.check();
      if (lost !== undefined) throw lost;
      try {
        const result = await this.#deps.workers.run(job);
        retries.reset();
        return result;
      } catch (error) {
        if (isFileDamage(error)) this.#deps.repair?.report(error);
        if (!isResourceShortage(error)) throw wrapSystemError(error, job.kind);
        // Free file descriptors, then retry. The failed job has already removed its output files.
        this.#deps.descriptorCache.shrink();
        if (this.#stopping || !(await retries.wait(error))) throw wrapSystemError(error, job.kind);
      }
    }
  }

  #pauseOnResourceShortage(kind: Job["kind"], error: unknown): boolean {
    if (!isResourceShortage(error)) return false;
    this.#pauseErrorByJobKind.set(kind, error);
    this.#pausedAt = this.#deps.clock.elapsed();
    return true;
  }

  #commonJobFields(level: number) {
    const { directory, settings, hashSeed, clock, snapshots, tree } = this.#deps;
    const databaseBytes = estimateUncompressedBytes(tree.tableSet.version);
    return {
      directory,
      directoryId: this.#deps.directoryGuard?.directoryId,
      format: tableFormatFor(settings, { hashSeed, level, databaseBytes }),
      blobFileBytes: blobFileBytesOf(settings),
      snapshots: snapshots(),
      now: clock.now(),
    };
  }

  /**
   * Returns whether to retry a failed job. If the disk is full, waits before returning. If the
   * error is fatal, makes the engine reject further writes.
   */
  async #handleJobError(error: unknown, attempts: number): Promise<boolean> {
    if (this.#stopping) return false;
    // A manifest write failure is permanent, so retrying cannot help.
    const hasManifestFailed = this.#deps.manifest?.failure !== undefined;
    if (!hasManifestFailed && isDiskFullError(error)) {
      if (this.#draining) this.#diskFullFailure = { error };
      else await this.#deps.clock.sleep(diskFullRetryMs);
      return !this.#draining;
    }
    const damaged = error instanceof EngineError && error.code === "CORRUPTION";
    if (!damaged && !hasManifestFailed && attempts < attemptsMax) return true;
    this.fail(error);
    return false;
  }

  /** Records the first fatal error. All later writes fail with that error, but reads continue. */
  fail(error: unknown): void {
    if (this.#failure !== undefined) return;
    const { repair } = this.#deps;
    // A damaged table is not fatal if it will be quarantined.
    if (isFileDamage(error) && repair?.report(error)) {
      this.isCompactionPaused = true;
      return;
    }
    const failure =
      error instanceof EngineError
        ? error
        : new EngineError("IO", `background work failed: ${errorMessage(error)}`, { cause: error });
    this.#failure = failure;
    this.#deps.getGroupCommit().fail(failure);
  }

  /** Schedules a check that runs idle compactions and frees spare buffers once writes stop. */
  #scheduleIdleCheck(): void {
    if (this.#isIdleCheckScheduled || this.#draining || this.#failure !== undefined) return;
    const { tree, spareBuffers } = this.#deps;
    if (spareBuffers.count === 0 && this.#policy.pickWhenIdle(tree.tableSet.version) === undefined)
      return;
    this.#isIdleCheckScheduled = true;
    void this.#deps.clock.sleep(this.#deps.settings.tuning.idleMs).then(() => {
      this.#isIdleCheckScheduled = false;
      this.scheduleCompaction();
    });
  }
}
