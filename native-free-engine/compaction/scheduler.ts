/**
 * Decides when flushes and compactions run. At most one flush and one compaction run at a time.
 * Memtables are flushed oldest first. Every automatic compaction starts here, in the order of
 * policy.ts, and every error goes to background-errors.ts.
 */

import { assert } from "../base/assert.ts";
import type { Clock } from "../env/clock.ts";
import { type DiskSpaceMonitor, isDiskFullError } from "../env/disk-space.ts";
import { TransientRetries } from "../env/retries.ts";
import { EngineError, isTransientError, transientWriteError } from "../errors.ts";
import type { SpareBuffers } from "../memtable/buffers.ts";
import type { Segment } from "../memtable/memtable.ts";
import type { EngineSettings } from "../options.ts";
import type { LsmTree } from "../read/tree.ts";
import type { GroupCommit } from "../write/group-commit.ts";
import { createDeferred, type Deferred } from "../write/wal-syncer.ts";
import type { BackgroundErrors } from "./background-errors.ts";
import { IdleDetector } from "./idle-detector.ts";
import type { JobRunner } from "./job-runner.ts";
import { level0Backlog } from "./level-sizes.ts";
import type { CompactionPlan } from "./picker.ts";
import type { CompactionPolicy, PickedCompaction, PlanSource } from "./policy.ts";
import type { Workers } from "./workers.ts";
import type { WriteThrottle } from "./write-throttle.ts";

const checkIntervalMs = 1_000;
const freeSpacePollMs = 500;

interface JobSchedulerDeps {
  readonly settings: EngineSettings;
  readonly clock: Clock;
  readonly workers: Workers;
  readonly tree: LsmTree;
  readonly diskSpace: DiskSpaceMonitor;
  readonly commit: GroupCommit;
  readonly jobs: JobRunner;
  readonly policy: CompactionPolicy;
  readonly throttle: WriteThrottle;
  readonly errors: BackgroundErrors;
  /** Called once a memtable has been flushed and its table is recorded in the manifest. */
  readonly onFlushed: (segment: Segment) => void;
  /** Called when writes have stopped and no compaction remains. Never called after `drain`. */
  readonly onIdle: () => void;
  /** Buffers of a flushed memtable, kept for reuse by a new memtable. */
  readonly spareBuffers: SpareBuffers;
}

export class JobScheduler {
  readonly #deps: JobSchedulerDeps;
  readonly #idleDetector: IdleDetector;
  readonly #flushRetries: TransientRetries;
  readonly #compactionRetries: TransientRetries;
  #runningFlush: Promise<void> | undefined;
  #runningCompaction: Promise<void> | undefined;
  /** Defined while compactions make progress. Resolves when the next starts, or none follows. */
  #compactionStep: Deferred | undefined;
  #exclusiveWorkCount = 0;
  /** The reclaimer's candidate that waits for its turn. */
  #garbage: { readonly plan: PlanSource; readonly done: Deferred } | undefined;
  #stopping = false;
  /** Set while the engine closes: flushes continue, but only garbage is compacted. */
  #draining = false;
  /** The error that ended the last run of flushes, if a later run can succeed. */
  #flushPause: { readonly error: unknown } | undefined;
  #isCompactionBackingOff = false;
  #isIdleCheckScheduled = false;
  #cancelCheck: (() => void) | undefined;

  constructor(deps: JobSchedulerDeps) {
    this.#deps = deps;
    this.#idleDetector = new IdleDetector(deps);
    this.#flushRetries = new TransientRetries(deps.clock);
    this.#compactionRetries = new TransientRetries(deps.clock);
  }

  get isStopping(): boolean {
    return this.#stopping;
  }

  /** Number of pending or running flushes, plus 1 if a compaction is running. */
  get pendingJobCount(): number {
    return this.#deps.tree.sealedSegments.length + (this.#runningCompaction === undefined ? 0 : 1);
  }

  start(): void {
    this.#scheduleCompaction();
    this.#scheduleCheck();
  }

  /** Starts flushing the immutable memtables, unless a flush is already running. */
  scheduleFlush(): void {
    const { errors, commit, tree, settings } = this.#deps;
    if (settings.readOnly) return;
    if (this.#runningFlush !== undefined || this.#stopping || errors.failure !== undefined) return;
    this.#flushPause = undefined;
    this.#runningFlush = this.#flushAll().finally(() => {
      this.#runningFlush = undefined;
      const error = this.#flushPause?.error;
      if (isTransientError(error)) commit.rejectStalledWrites(transientWriteError(error));
      // Another memtable may have become immutable after the flush loop exited.
      if (this.#flushPause === undefined && tree.sealedSegments.length > 0) this.scheduleFlush();
    });
  }

  /**
   * Offers the policy one compaction that frees garbage, and settles with its outcome. Resolves
   * without work if `plan` returns undefined. Also runs after `drain`. Calls must not overlap.
   */
  compactGarbage(plan: PlanSource): Promise<void> {
    assert(this.#garbage === undefined, "only one garbage candidate may wait");
    const done = createDeferred();
    this.#garbage = { plan, done };
    this.#scheduleCompaction();
    return done.promise;
  }

  /**
   * Runs each plan that `next` returns. Automatic compaction is suspended in the meantime, except
   * that it gets every second turn while writes are stalled.
   */
  runManualCompaction(next: PlanSource): Promise<void> {
    const { tree, throttle, policy, clock } = this.#deps;
    return this.runExclusively(async () => {
      const retries = new TransientRetries(clock);
      for (;;) {
        const plan = next(tree.tableSet.version);
        if (plan === undefined || this.#stopping) return;
        await this.#compact(plan, "manual", retries);
        if (throttle.intensity === 0 || !this.#mayCompactLevels) continue;
        const automatic = policy.pickBySize(tree.tableSet.version);
        if (automatic !== undefined) await this.#compact(automatic, "manual", retries);
      }
    });
  }

  /** Runs `work` while no other compaction runs. */
  async runExclusively(work: () => Promise<void>): Promise<void> {
    this.#exclusiveWorkCount += 1;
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
      this.#exclusiveWorkCount -= 1;
      this.#resumeCompaction();
    }
  }

  /** Resolves when all immutable memtables are flushed. Rejects if flushing fails or pauses. */
  async waitForFlushes(): Promise<void> {
    const { tree, errors } = this.#deps;
    while (tree.sealedSegments.length > 0 && errors.failure === undefined) {
      this.scheduleFlush();
      await this.#runningFlush;
      if (this.#flushPause !== undefined) throw this.#flushPause.error;
    }
    if (errors.failure !== undefined) throw errors.failure;
  }

  /** Prepares for close: cancels the running compaction and stops retrying on a full disk. */
  drain(): void {
    this.#draining = true;
    this.#cancelCheck?.();
  }

  /** Waits for running jobs and starts no new ones. Never rejects. */
  async stop(): Promise<void> {
    this.drain();
    this.#stopping = true;
    await Promise.allSettled([this.#runningFlush, this.#runningCompaction]);
  }

  /** Periodically restarts jobs whose backoff has ended, and compacts if reads cost too much. */
  #scheduleCheck(): void {
    const { clock, tree, workers, errors, policy } = this.#deps;
    if (this.#draining || errors.failure !== undefined) return;
    const { sequence } = tree;
    this.#cancelCheck = clock.setBackgroundTimer?.(checkIntervalMs, async () => {
      this.#scheduleCheck();
      // Slow writes cause a job every few checks, and a new thread would compile its code each time.
      if (tree.sequence > sequence) workers.retain?.();
      if (this.#flushPause !== undefined && errors.backoffLeftMs("flush") === 0)
        this.scheduleFlush();
      const isCompactionDue = this.#isCompactionBackingOff
        ? errors.backoffLeftMs("compaction") === 0
        : policy.pickForReads(tree.tableSet.version) !== undefined;
      if (isCompactionDue) this.#resumeCompaction();
    });
  }

  async #flushAll(): Promise<void> {
    const { tree, errors } = this.#deps;
    while (tree.sealedSegments.length > 0 && !this.#stopping) {
      if (this.#isLevel0Full) {
        await this.#compactionStep?.promise;
        continue;
      }
      const segment = tree.sealedSegments.at(-1)!;
      try {
        await this.#flushSegment(segment);
      } catch (error) {
        const action = this.#stopping ? "stop" : errors.onError("flush", error);
        if (action === "stop") return;
        if (action === "retry") continue;
        if (!isDiskFullError(error) || this.#draining) {
          this.#flushPause = { error };
          return;
        }
        await this.#waitForSpace(segment.memtable.end);
      }
    }
  }

  /** Waits until the flush's backoff ends, or `bytes` more are free. Stalled writes keep waiting. */
  async #waitForSpace(bytes: number): Promise<void> {
    const { clock, diskSpace, errors } = this.#deps;
    const wantedBytes = (await diskSpace.freeBytes()) + bytes;
    while (!this.#draining && errors.backoffLeftMs("flush") > 0) {
      await clock.sleep(freeSpacePollMs);
      if ((await diskSpace.freeBytes()) > wantedBytes) return;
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
    const { jobs, errors, commit, onFlushed } = this.#deps;
    await jobs.flush(segment, async (error) => !this.#stopping && this.#flushRetries.wait(error));
    this.#flushRetries.reset();
    errors.clear("flush");
    onFlushed(segment);
    commit.onSegmentFlushed(segment);
    commit.resumeStalledWrites();
    this.#resumeCompaction();
  }

  /** Whether automatic compactions other than those of garbage may start. */
  get #mayCompactLevels(): boolean {
    const { failure, isAwaitingRepair } = this.#deps.errors;
    if (failure !== undefined || isAwaitingRepair) return false;
    return !this.#draining && !this.#isCompactionBackingOff;
  }

  /** Ends a backoff. A change of the tables does so early, because another plan may succeed. */
  #resumeCompaction(): void {
    this.#isCompactionBackingOff = false;
    this.#scheduleCompaction();
  }

  #scheduleCompaction(): void {
    if (this.#runningCompaction !== undefined || this.#exclusiveWorkCount > 0) return;
    if (!this.#mayCompactLevels && this.#garbage === undefined) return;
    this.#runningCompaction = this.#compactAll().finally(() => {
      this.#runningCompaction = undefined;
      this.#endCompactionStep();
      this.#scheduleIdleCheck();
      // A flush may have finished after the compaction loop exited.
      if (this.#pickCompaction() !== undefined) this.#scheduleCompaction();
    });
  }

  async #compactAll(): Promise<void> {
    while (this.#exclusiveWorkCount === 0) {
      const picked = this.#pickCompaction();
      if (picked === undefined) return this.#onNothingToCompact();
      if (picked.reason === "garbage") {
        const { done } = this.#garbage!;
        this.#garbage = undefined;
        await this.#runPicked(picked).then(done.resolve, done.reject);
      } else await this.#runPicked(picked).catch((error) => this.#onCompactionError(error));
    }
  }

  #pickCompaction(): PickedCompaction | undefined {
    const { tree, policy } = this.#deps;
    const { version } = tree.tableSet;
    const garbage = this.#garbage?.plan(version);
    if (garbage === undefined) {
      this.#garbage?.done.resolve();
      this.#garbage = undefined;
    }
    if (this.#mayCompactLevels) return policy.pick(version, this.#idleDetector.isIdle, garbage);
    return garbage && { plan: garbage, reason: "garbage" };
  }

  async #runPicked(picked: PickedCompaction): Promise<void> {
    const { clock, policy, throttle, tree, errors } = this.#deps;
    const startMs = clock.elapsed();
    await this.#compact(picked.plan, picked.reason, this.#compactionRetries);
    policy.onCompacted(picked, tree.tableSet.version);
    if (picked.reason === "size") throttle.onCompacted(picked.plan, startMs);
    if (picked.reason !== "garbage") errors.clear("compaction");
  }

  #onCompactionError(error: unknown): void {
    this.#endCompactionStep();
    if (this.#draining) return;
    this.#isCompactionBackingOff = this.#deps.errors.onError("compaction", error) === "back-off";
  }

  #onNothingToCompact(): void {
    if (!this.#mayCompactLevels) return;
    this.#deps.errors.clear("compaction");
    if (!this.#idleDetector.isIdle) return;
    // Release the spare memtable buffers to the garbage collector.
    this.#deps.spareBuffers.clear();
    this.#deps.onIdle();
  }

  async #compact(
    plan: CompactionPlan,
    reason: PickedCompaction["reason"] | "manual",
    retries: TransientRetries,
  ): Promise<void> {
    this.#endCompactionStep();
    this.#compactionStep = createDeferred();
    const isPartOfClose = this.#draining && reason === "garbage";
    const shouldContinue = (): boolean => !this.#draining || isPartOfClose;
    await this.#deps.jobs.compact(plan, {
      usesReserve: reason === "garbage" || reason === "manual",
      isIdle: () => this.#idleDetector.isIdle,
      shouldContinue,
      shouldRetry: async (error) => {
        this.#endCompactionStep();
        if (!shouldContinue()) throw new EngineError("CLOSED", "the engine is closed");
        return retries.wait(error);
      },
    });
    retries.reset();
  }

  /** Schedules a check that runs idle compactions and frees spare buffers once writes stop. */
  #scheduleIdleCheck(): void {
    if (this.#isIdleCheckScheduled || !this.#mayCompactLevels) return;
    const { tree, spareBuffers, policy } = this.#deps;
    if (spareBuffers.count === 0 && policy.pickWhenIdle(tree.tableSet.version) === undefined)
      return;
    this.#isIdleCheckScheduled = true;
    void this.#deps.clock.sleep(this.#deps.settings.tuning.idleMs).then(() => {
      this.#isIdleCheckScheduled = false;
      this.#scheduleCompaction();
    });
  }
}
