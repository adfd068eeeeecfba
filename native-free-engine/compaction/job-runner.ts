/** Runs one flush or compaction plan on the workers, and installs its result. */

import { blobName, pathIn, tableName } from "../base/file-names.ts";
import type { RepairHooks } from "../base/repair-hooks.ts";
import { type BlobFileUsage, totalReferencedBytes } from "../blob/usage.ts";
import { type Clock, discardTime } from "../env/clock.ts";
import type { DescriptorCache } from "../env/descriptor-cache.ts";
import type { DirectoryGuard } from "../env/directory-guard.ts";
import type { Disk } from "../env/disk.ts";
import type { DiskSpaceMonitor } from "../env/disk-space.ts";
import {
  hasCode,
  isFileDamage,
  isResourceShortage,
  isTransientError,
  wrapSystemError,
} from "../errors.ts";
import type { SnapshotMark } from "../iterator/visibility.ts";
import { isUnrelatedFile } from "../manifest/file-evidence.ts";
import type { TableCache } from "../manifest/table-set.ts";
import {
  estimateUncompressedBytes,
  type KeyBounds,
  overlaps,
  totalTableBytes,
} from "../manifest/version.ts";
import type { Segment } from "../memtable/memtable.ts";
import { blobFileBytesOf, type EngineSettings, tableFormatFor } from "../options.ts";
import type { LsmTree } from "../read/tree.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import { selectRelocations } from "./blob-relocation.ts";
import { withoutExpiredTables } from "./expired-inputs.ts";
import { type Job, type JobResult, outputNumbers } from "./job.ts";
import type { CompactionPlan } from "./picker.ts";
import type { CompactionPolicy } from "./policy.ts";
import { SkippedBlobFiles } from "./skipped-blob-files.ts";
import { CompactionSpaceLimiter } from "./space-limiter.ts";
import { runSubcompactions, splitCompaction } from "./subcompactions.ts";
import type { VersionInstaller } from "./version-installer.ts";
import type { Workers } from "./workers.ts";
import type { WriteThrottle } from "./write-throttle.ts";

/** In a steady state, writers wait for half of the time at this write stall intensity. */
const parallelStallIntensityMin = 0.25;

interface JobRunnerDeps {
  readonly disk: Disk;
  readonly directory: string;
  readonly directoryGuard?: DirectoryGuard | undefined;
  readonly settings: EngineSettings;
  readonly hashSeed: number;
  readonly clock: Clock;
  readonly workers: Workers;
  readonly tree: LsmTree;
  readonly diskSpace: DiskSpaceMonitor;
  readonly tableCache: TableCache;
  readonly descriptorCache: DescriptorCache;
  readonly versions: VersionInstaller;
  readonly policy: CompactionPolicy;
  readonly throttle: WriteThrottle;
  readonly allocateFileNumber: () => number;
  readonly snapshots: () => SnapshotMark[];
  readonly repair?: RepairHooks | undefined;
}

/** Called after a transient error. Waits, then resolves to true if the job should run again. */
type ShouldRetry = (error: unknown) => Promise<boolean>;

export interface CompactionControl {
  /** Whether the compaction frees space, and may therefore use more of the disk reserve. */
  readonly usesReserve: boolean;
  /** Checked before each subcompaction. Returning false cancels the compaction. */
  readonly shouldContinue: () => boolean;
  readonly shouldRetry: ShouldRetry;
  readonly isIdle: () => boolean;
}

export class JobRunner {
  readonly #deps: JobRunnerDeps;
  readonly counters = {
    flushes: 0,
    flushBytesWritten: 0,
    compactions: 0,
    compactionBytesRead: 0,
    compactionBytesWritten: 0,
    trivialMoves: 0,
  };
  readonly skippedBlobFiles = new SkippedBlobFiles();
  /** For each running `findDroppedBlobs`, its key range and the files found so far. */
  readonly #droppedBlobWatchers = new Set<{ bounds: KeyBounds; files: Set<number> }>();
  readonly #diskSpaceLimiter: CompactionSpaceLimiter;

  constructor(deps: JobRunnerDeps) {
    this.#deps = deps;
    this.#diskSpaceLimiter = new CompactionSpaceLimiter(deps.diskSpace);
  }

  /** Runs compactions that free space. See `DiskSpaceMonitor.lendReserve`. */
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

  async flush(segment: Segment, shouldRetry: ShouldRetry): Promise<void> {
    const { tree, throttle } = this.#deps;
    if (this.#deps.repair !== undefined) await this.#deps.repair.beforeFlush();
    const { memtable } = segment;
    const newer =
      tree.sealedSegments[tree.sealedSegments.indexOf(segment) - 1] ?? tree.activeSegment;
    const startMs = this.#deps.clock.elapsed();
    const splitKeys = this.#deps.policy.nextFlushSplitKeys(tree.tableSet);
    const common = this.#commonJobFields(0);
    const spareNumberCount = Math.max(0, Math.round(memtable.end / common.blobFileBytes) - 1);
    const length = 1 + splitKeys.length + spareNumberCount;
    const createJob = (): Job => ({
      kind: "flush",
      ...common,
      number: this.#allocateNumbers(length)[0]!,
      spareNumberCount,
      splitKeys,
      arena: memtable.arena,
      end: memtable.end,
      firstSequence: memtable.firstSequence,
    });
    const result = await this.#runWithRetries(createJob, shouldRetry);
    const added = result.tables.map((table) => ({ level: 0, table }));
    const { logNumber, firstSequence } = newer.memtable;
    const edit = { added, removed: [], logNumber, lastSequence: firstSequence };
    await this.#deps.versions.installEdit(edit, result.metadataByTable);
    throttle.onFlushed(memtable.end, startMs);
    this.#deps.policy.onFlushed();
    this.counters.flushes += 1;
    this.counters.flushBytesWritten += result.bytesWritten;
    // Do not await before this line: the next edit may start a manifest that names the oldest WAL.
    tree.sealedSegments = tree.sealedSegments.filter((other) => other !== segment);
  }

  async compact(plan: CompactionPlan, control: CompactionControl): Promise<void> {
    if (plan.kind === "move") {
      await this.#deps.versions.installEdit(plan.edit);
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
      await this.#deps.versions.installEdit({ added: [], removed: plan.removed });
      this.counters.compactions += 1;
      return;
    }
    const relocations = await this.#selectRelocations(inputs, plan.blobTargets);
    try {
      await this.#merge({ ...plan, runs }, relocations, control);
    } catch (error) {
      const { tree, repair } = this.#deps;
      // With online repair, a quarantine replaces the file instead.
      if (!isFileDamage(error) || repair?.report(error)) throw error;
      if (!this.skippedBlobFiles.add(tree.tableSet.version, relocations, error)) throw error;
      await this.compact(plan, control);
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
    { usesReserve, shouldContinue, shouldRetry, isIdle }: CompactionControl,
  ): Promise<void> {
    const { settings, tableCache, allocateFileNumber, clock, workers, tree } = this.#deps;
    const { tableBytes } = settings.tuning.limits;
    const { runs, deeper } = plan;
    const relocatedBytes = totalReferencedBytes(relocations);
    const bytes = totalTableBytes(runs.flat()) + relocatedBytes;
    const budget = await this.#diskSpaceLimiter.budgetFor(
      bytes,
      tree.tableSet.version,
      usesReserve,
    );
    const watchers = [...this.#droppedBlobWatchers];
    const job = {
      kind: "compaction" as const,
      ...this.#commonJobFields(plan.to),
      runs,
      tableBytes,
      deeper,
      splitKeys: this.#deps.policy.splitKeysFor(plan),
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
        const createJob = (isRetry: boolean): Job => ({
          ...part,
          numbers: isRetry ? this.#allocateNumbers(part.numbers.length) : part.numbers,
          isUrgent: this.#deps.throttle.intensity > 0,
        });
        return this.#runWithRetries(createJob, shouldRetry);
      },
      shouldContinue,
      // Use a second core only while writers mostly wait or the database is idle, because the main
      // thread and flushes need little CPU then.
      mayRunInParallel: () =>
        workers.isParallel &&
        (this.#deps.throttle.intensity >= parallelStallIntensityMin || isIdle()),
      pause: () => clock.sleep(settings.tuning.idleMs),
      discard: ({ tables }) => {
        for (const table of tables) tableCache.removeUninstalled(table);
      },
    });
    if (result === undefined) return;
    const added = result.tables.map((table) => ({ level: plan.to, table }));
    await this.#deps.versions.installEdit({ added, removed: plan.removed }, result.metadataByTable);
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
    return (
      fullyExpiredAt <= discardTime(clock) &&
      snapshots().every(({ time }) => fullyExpiredAt <= time)
    );
  }

  /** Each attempt needs new file numbers, because the outputs of a failed one may be busy. */
  async #runWithRetries(
    createJob: (isRetry: boolean) => Job,
    shouldRetry: ShouldRetry,
  ): Promise<JobResult> {
    for (let isRetry = false; ; isRetry = true) {
      const lost = this.#deps.directoryGuard?.check();
      if (lost !== undefined) throw lost;
      const job = createJob(isRetry);
      try {
        return await this.#deps.workers.run(job);
      } catch (error) {
        // Another program has taken one of the job's file names, and the job has deleted its outputs.
        if (hasCode(error, "EEXIST")) continue;
        this.#removeOutputs(job);
        if (isFileDamage(error)) this.#deps.repair?.report(error);
        if (isResourceShortage(error)) this.#deps.descriptorCache.shrink();
        if (!isTransientError(error) || !(await shouldRetry(error)))
          throw wrapSystemError(error, job.kind);
      }
    }
  }

  /** Deletes the files that a failed job could not delete itself. */
  #removeOutputs(job: Job): void {
    const { disk, directory, tableCache } = this.#deps;
    for (const name of outputNumbers(job).flatMap((each) => [tableName(each), blobName(each)])) {
      if (!disk.existsSync(pathIn(directory, name))) continue;
      if (!isUnrelatedFile(disk, directory, name)) tableCache.removeInBackground(name);
    }
  }

  #allocateNumbers(length: number): number[] {
    return Array.from({ length }, this.#deps.allocateFileNumber);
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
      now: discardTime(clock),
    };
  }
}
