/**
 * Schedules flushes and compactions. At most one of each runs at a time, and memtables are flushed
 * oldest first. Each version edit is synced to the manifest before it is installed.
 */

import { assert } from "../base/assert.ts";
import { tableName } from "../base/file-names.ts";
import type { Clock } from "../env/clock.ts";
import type { DescriptorCache } from "../env/descriptor-cache.ts";
import { type DiskSpaceMonitor, formatMebibytes, isDiskFullError } from "../env/disk-space.ts";
import { ShortageRetries } from "../env/shortage-retries.ts";
import { EngineError, isShortage, shortageError, wrapSystemError } from "../errors.ts";
import type { SnapshotMark } from "../iterator/visibility.ts";
import type { ManifestChain } from "../manifest/manifest.ts";
import { type OpenTables, TableSet } from "../manifest/table-set.ts";
import { applyEdit, bytesOf, type Edit, rawBytesOf, type Version } from "../manifest/version.ts";
import type { SpareBuffers } from "../memtable/buffers.ts";
import type { Segment } from "../memtable/memtable.ts";
import { codecForLevel, type EngineSettings } from "../options.ts";
import type { LsmTree } from "../read/tree.ts";
import type { Tails } from "../sstable/metadata.ts";
import type { GroupCommit } from "../write/group-commit.ts";
import type { Job, JobResult } from "./job.ts";
import { type PickState, type Plan, pickCompaction, pickIdle, pressure } from "./picker.ts";
import { partsOf, runParts } from "./subcompactions.ts";
import type { Workers } from "./workers.ts";

const diskFullRetryMs = 500;
/** Initial throughput estimate, and the weight of a new sample in its moving average. */
const rateAtFirst = 100_000;
const rateWeight = 0.3;
/** Attempts per flush or compaction. Retrying is safe because a failed job keeps its inputs. */
const triesMax = 2;
/** Minimum delay before a write resumes jobs that ran out of file descriptors or threads. */
const resumeAfterMs = 500;

export interface BackgroundParts {
  readonly directory: string;
  readonly settings: EngineSettings;
  readonly hashSeed: number;
  readonly clock: Clock;
  readonly workers: Workers;
  readonly tree: LsmTree;
  readonly space: DiskSpaceMonitor;
  readonly commit: () => GroupCommit;
  readonly files: OpenTables;
  readonly descriptors: DescriptorCache;
  /** Undefined in read-only mode, where no background jobs run. */
  readonly manifest: ManifestChain | undefined;
  readonly takeNumber: () => number;
  readonly snapshots: () => SnapshotMark[];
  /** Called once a segment's operations are durable in tables. */
  readonly onFlushed: (segment: Segment) => void;
  readonly spare: SpareBuffers;
  readonly nextFile: () => number;
}

export class Background {
  readonly #parts: BackgroundParts;
  readonly counters = {
    flushes: 0,
    flushBytesWritten: 0,
    compactions: 0,
    compactionBytesRead: 0,
    compactionBytesWritten: 0,
    trivialMoves: 0,
  };
  readonly #quiet: Quiet;
  readonly #room: MergeRoom;
  readonly #pickState: PickState = { cursors: [] };
  #flushing: Promise<void> | undefined;
  #compacting: Promise<void> | undefined;
  #edits: Promise<void> = Promise.resolve();
  #manual = 0;
  #stopping = false;
  /** Set while the engine closes: flushes continue, but no compaction starts. */
  #draining = false;
  /** The disk-full error that stopped flushing during close. */
  #noRoom: { readonly error: unknown } | undefined;
  readonly #retries: Record<Job["kind"], ShortageRetries>;
  /**
   * The resource shortage that paused each job kind. No retry timer runs, so the process can exit.
   */
  readonly #pausedBy = new Map<Job["kind"], unknown>();
  #pausedAt = 0;
  #idleAsked = false;
  #failure: Error | undefined;
  #pressure = 0;
  /** Throughput of flushes and of level 0 compactions, in bytes per millisecond. */
  #flushRate = rateAtFirst;
  #compactRate = rateAtFirst;

  constructor(parts: BackgroundParts) {
    this.#parts = parts;
    this.#retries = {
      flush: new ShortageRetries(parts.clock),
      compaction: new ShortageRetries(parts.clock),
    };
    this.#quiet = new Quiet(parts);
    this.#room = new MergeRoom(parts.space);
  }

  get isStopping(): boolean {
    return this.#stopping;
  }

  get failure(): Error | undefined {
    return this.#failure;
  }

  /** Number of pending or running flushes, plus 1 if a compaction is running. */
  get jobs(): number {
    return this.#parts.tree.sealed.length + (this.#compacting === undefined ? 0 : 1);
  }

  /**
   * Write stall per written byte, proportional to the flush or compaction backlog. At half the
   * backlog limit, writes are admitted at the rate at which background jobs process them.
   */
  get holdMsPerByte(): number {
    const { tree, settings } = this.#parts;
    const compacting = (2 * this.#pressure) / this.#compactRate;
    if (tree.sealed.length < settings.tuning.sealedMax) return compacting;
    // This is the last free memtable. Slow writes gradually instead of blocking when it is full.
    const filled = Math.min(1, tree.active.memtable.end / settings.memtableBytes);
    return Math.max(compacting, (2 * filled) / this.#flushRate);
  }

  /** Restarts work that was paused by a shortage of descriptors or threads. */
  onWritten(): void {
    if (this.#pausedBy.size === 0 || this.#since(this.#pausedAt) < resumeAfterMs) return;
    this.flushSoon();
    this.compactSoon();
  }

  /** Starts flushing the sealed segments, unless a flush is already running. */
  flushSoon(): void {
    if (this.#flushing !== undefined || this.#stopping) return;
    if (this.#failure !== undefined || this.#noRoom !== undefined) return;
    this.#pausedBy.delete("flush");
    this.#flushing = this.#flushAll().finally(() => {
      this.#flushing = undefined;
      if (this.#pausedBy.has("flush")) {
        this.#parts.commit().rejectStalledWrites(shortageError(this.#pausedBy.get("flush")));
        return;
      }
      // A segment may have been sealed after the flush loop exited.
      if (this.#parts.tree.sealed.length > 0) this.flushSoon();
    });
  }

  /** Starts compacting if any level needs it and no compaction is running. */
  compactSoon(): void {
    if (this.#compacting !== undefined || this.#manual > 0) return;
    if (this.#draining || this.#failure !== undefined) return;
    this.#pausedBy.delete("compaction");
    this.#compacting = this.#compactAll().finally(() => {
      this.#compacting = undefined;
      if (this.#pausedBy.has("compaction")) return;
      this.#askIdle();
      // A flush may have finished after the compaction loop exited.
      if (this.#nextPlan() !== undefined) this.compactSoon();
    });
  }

  /** Runs plans from `next` until it returns undefined. Automatic compactions wait meanwhile. */
  async compactBy(next: () => Plan | undefined): Promise<void> {
    this.#manual += 1;
    try {
      while (this.#compacting !== undefined) await this.#compacting;
      const own = (async () => {
        for (let plan = next(); plan !== undefined && !this.#stopping; plan = next()) {
          await this.#carryOut(plan);
        }
      })();
      this.#compacting = own.then(
        () => {},
        () => {},
      );
      try {
        await own;
      } finally {
        this.#compacting = undefined;
      }
    } finally {
      this.#manual -= 1;
      this.compactSoon();
    }
  }

  /** Resolves when all sealed segments are flushed. Rejects if flushing fails or is paused. */
  async flushed(): Promise<void> {
    while (this.#parts.tree.sealed.length > 0) {
      if (this.#failure !== undefined) throw this.#failure;
      if (this.#noRoom !== undefined) throw this.#noRoom.error;
      this.flushSoon();
      await this.#flushing;
      if (this.#pausedBy.has("flush")) throw this.#pausedBy.get("flush");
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
    await Promise.allSettled([this.#flushing, this.#compacting]);
    await this.#edits;
  }

  /** Appends an edit to the manifest, then installs the resulting version. */
  install(edit: Edit, tails?: Tails): Promise<void> {
    const done = this.#edits.then(async () => {
      const { tree, files, manifest, nextFile } = this.#parts;
      assert(manifest !== undefined, "cannot edit the manifest of a read-only database");
      const version = applyEdit(tree.set.version, edit);
      await manifest.append({ nextFile: nextFile(), ...edit });
      tree.replaceTableSet(TableSet.of(files, version, { previous: tree.set, tails }));
      this.#measurePressure();
    });
    this.#edits = done.then(
      () => {},
      () => {},
    );
    return done;
  }

  async #flushAll(): Promise<void> {
    const { tree } = this.#parts;
    for (let tries = 1; tree.sealed.length > 0 && !this.#stopping; ) {
      const segment = tree.sealed.at(-1)!;
      try {
        await this.#flushOne(segment);
        tries = 1;
      } catch (error) {
        if (this.#pauseOnShortage("flush", error)) return;
        if (!(await this.#mayRetry(error, tries))) return;
        tries += 1;
      }
    }
  }

  async #flushOne(segment: Segment): Promise<void> {
    const { tree, commit, onFlushed } = this.#parts;
    const { memtable } = segment;
    const newer = tree.sealed[tree.sealed.indexOf(segment) - 1] ?? tree.active;
    const began = this.#parts.clock.elapsed();
    const result = await this.#run({
      kind: "flush",
      ...this.#jobBase(0),
      number: this.#parts.takeNumber(),
      arena: memtable.arena,
      end: memtable.end,
      firstSequence: memtable.firstSequence,
    });
    const added = result.tables.map((table) => ({ level: 0, table }));
    const { logNumber, firstSequence } = newer.memtable;
    const edit = { added, removed: [], logNumber, lastSequence: firstSequence };
    await this.install(edit, result.tails);
    this.#flushRate = blended(this.#flushRate, memtable.end, this.#since(began));
    this.counters.flushes += 1;
    this.counters.flushBytesWritten += result.bytesWritten;
    tree.sealed = tree.sealed.filter((other) => other !== segment);
    onFlushed(segment);
    commit().onSegmentFlushed(segment);
    commit().resumeStalledWrites();
    this.compactSoon();
  }

  async #compactAll(): Promise<void> {
    for (let tries = 1; !this.#draining && this.#manual === 0; ) {
      const plan = this.#nextPlan();
      if (plan === undefined) {
        // When idle, release the spare memtable buffers to the garbage collector.
        if (this.#quiet.holds) this.#parts.spare.take();
        return;
      }
      try {
        await this.#carryOut(plan);
        tries = 1;
      } catch (error) {
        if (this.#pauseOnShortage("compaction", error)) return;
        if (this.#draining || !(await this.#mayRetry(error, tries))) return;
        tries += 1;
      }
    }
  }

  #nextPlan(): Plan | undefined {
    const { tree, settings } = this.#parts;
    const version = tree.set.version;
    const plan = pickCompaction(version, settings.tuning.limits, this.#pickState);
    if (plan !== undefined) return plan;
    return this.#quiet.holds ? pickIdle(version) : undefined;
  }

  async #carryOut(plan: Plan): Promise<void> {
    if (plan.kind === "move") {
      const { table, from, to } = plan;
      const added = [{ level: to, table }];
      await this.install({ added, removed: [{ level: from, number: table.number }] });
      this.counters.trivialMoves += 1;
      return;
    }
    const { settings, files, takeNumber, clock, workers, tree } = this.#parts;
    const { tableBytes } = settings.tuning.limits;
    const { runs, deeper } = plan;
    const room = await this.#room.enter({
      bytes: bytesOf(runs.flat()),
      version: tree.set.version,
      isAsked: this.#manual > 0,
    });
    const whole = { ...this.#jobBase(plan.to), runs, tableBytes, deeper };
    const began = clock.elapsed();
    const parts = partsOf({ kind: "compaction", ...whole }, takeNumber, room.partBytesMax);
    const result = await runParts(parts, {
      run: async (part) => {
        await room.check(parts.length);
        return this.#run(part);
      },
      mayGoOn: () => !this.#draining,
      // The main thread needs little CPU while writes are stalled or the database is idle.
      mayShare: () => workers.isParallel && (this.#pressure > 0 || this.#quiet.holds),
      pause: () => clock.sleep(settings.tuning.idleMs),
      discard: ({ tables }) => {
        for (const { number } of tables) files.removeSoon(tableName(number));
      },
    });
    if (result === undefined) return;
    const added = result.tables.map((table) => ({ level: plan.to, table }));
    await this.install({ added, removed: plan.removed }, result.tails);
    if (plan.from === 0) {
      const fresh = bytesOf(plan.runs.slice(0, -1).flat());
      this.#compactRate = blended(this.#compactRate, fresh, this.#since(began));
    }
    this.counters.compactions += 1;
    this.counters.compactionBytesRead += result.bytesRead;
    this.counters.compactionBytesWritten += result.bytesWritten;
  }

  #since(began: number): number {
    return Math.max(1, this.#parts.clock.elapsed() - began);
  }

  async #run(job: Job): Promise<JobResult> {
    const retries = this.#retries[job.kind];
    for (;;) {
      try {
        const result = await this.#parts.workers.run(job);
        retries.reset();
        return result;
      } catch (error) {
        if (!isShortage(error)) throw wrapSystemError(error, job.kind);
        // A failed job removes its outputs, so it can run again with the same file numbers.
        this.#parts.descriptors.shrink();
        if (this.#stopping || !(await retries.wait())) throw wrapSystemError(error, job.kind);
      }
    }
  }

  #pauseOnShortage(kind: Job["kind"], error: unknown): boolean {
    if (!isShortage(error)) return false;
    this.#pausedBy.set(kind, error);
    this.#pausedAt = this.#parts.clock.elapsed();
    return true;
  }

  #jobBase(level: number) {
    const { directory, settings, hashSeed, clock, snapshots, tree } = this.#parts;
    const compression = codecForLevel(settings, level, rawBytesOf(tree.set.version));
    return {
      directory,
      shape: { hashSeed, blockBytes: settings.tuning.blockBytes, compression, level },
      snapshots: snapshots(),
      now: clock.now(),
    };
  }

  /** Returns whether to retry, after a delay if the disk is full. Fatal errors disable writes. */
  async #mayRetry(error: unknown, tries: number): Promise<boolean> {
    if (this.#stopping) return false;
    // A manifest write failure is permanent, so retrying cannot help.
    const poisoned = this.#parts.manifest?.failure !== undefined;
    if (!poisoned && isDiskFullError(error)) {
      if (this.#draining) this.#noRoom = { error };
      else await this.#parts.clock.sleep(diskFullRetryMs);
      return !this.#draining;
    }
    const damaged = error instanceof EngineError && error.code === "CORRUPTION";
    if (!damaged && !poisoned && tries < triesMax) return true;
    this.fail(error);
    return false;
  }

  /** Records the first fatal error and rejects all later writes with it. Reads continue. */
  fail(error: unknown): void {
    if (this.#failure !== undefined) return;
    const said = error instanceof Error ? error.message : String(error);
    const failure =
      error instanceof EngineError
        ? error
        : new EngineError("IO", `background work failed: ${said}`, { cause: error });
    this.#failure = failure;
    this.#parts.commit().fail(failure);
  }

  #measurePressure(): void {
    const { tree, settings } = this.#parts;
    this.#pressure = pressure(tree.set.version, settings.tuning.limits, tree.sealed.length);
  }

  /** Schedules a check that runs idle compactions and frees spare buffers once writes stop. */
  #askIdle(): void {
    if (this.#idleAsked || this.#draining || this.#failure !== undefined) return;
    const { tree, spare } = this.#parts;
    if (spare.isEmpty && pickIdle(tree.set.version) === undefined) return;
    this.#idleAsked = true;
    void this.#parts.clock.sleep(this.#parts.settings.tuning.idleMs).then(() => {
      this.#idleAsked = false;
      this.compactSoon();
    });
  }
}

function blended(rate: number, bytes: number, ms: number): number {
  return Math.max(1, rate + (bytes / ms - rate) * rateWeight);
}

/** The database is idle if less than this fraction of a memtable is written within `idleMs`. */
const quietShare = 1 / 64;

export interface QuietParts {
  readonly tree: LsmTree;
  readonly settings: EngineSettings;
  readonly clock: Clock;
}

export class Quiet {
  readonly #parts: QuietParts;
  /** Time and sequence number at the start of the current low-write period. */
  #since = 0;
  #sequence = 0;

  constructor(parts: QuietParts) {
    this.#parts = parts;
  }

  /**
   * True after `idleMs` with few writes and no pending flush. Checking flushes alone is not enough,
   * since they can be 0.5 s apart under full load. That made a million puts (128 in flight) 30%
   * slower, and raised the write amplification of sequential puts from 3.2 to 4.8.
   */
  get holds(): boolean {
    const { tree, settings, clock } = this.#parts;
    const now = clock.elapsed();
    const written = tree.sequence - this.#sequence;
    if (tree.sealed.length > 0 || written > settings.memtableBytes * quietShare) {
      this.#sequence = tree.sequence;
      this.#since = now;
    }
    return now - this.#since >= settings.tuning.idleMs;
  }
}

/** Limits overhead: every subcompaction opens all input tables. */
const partsMost = 256;

interface Merge {
  /** Total size of the input tables. */
  readonly bytes: number;
  readonly version: Version;
  /** Manual compactions are always attempted, and report DISK_FULL to their caller. */
  readonly isAsked: boolean;
}

export interface Admission {
  readonly partBytesMax: number;
  /** Call before each subcompaction with the total count. Throws DISK_FULL if it may not fit. */
  readonly check: (parts: number) => Promise<void>;
}

class MergeRoom {
  readonly #space: DiskSpaceMonitor;
  /** The version of the last low-space attempt. A retry on the same version would fail too. */
  #triedIn: Version | undefined;

  constructor(space: DiskSpaceMonitor) {
    this.#space = space;
  }

  /** Throws DISK_FULL if there is too little space to start the compaction. */
  async enter(merge: Merge): Promise<Admission> {
    const { bytes, version, isAsked } = merge;
    const room = await this.#space.compactionBytesAvailable(merge);
    const check = async (parts: number): Promise<void> => {
      const left = await this.#space.compactionBytesAvailable(merge);
      if (left < bytes / parts) throw noRoom(bytes, left);
    };
    if (bytes <= room) return { partBytesMax: Number.POSITIVE_INFINITY, check };
    // Two subcompactions may run concurrently.
    const partBytesMax = room / 2;
    const wasTried = !isAsked && version === this.#triedIn;
    if (wasTried || bytes > partsMost * partBytesMax) throw noRoom(bytes, room);
    this.#triedIn = version;
    return { partBytesMax, check };
  }
}

function noRoom(bytes: number, room: number): EngineError {
  const left = formatMebibytes(Math.max(0, room));
  const what = `cannot compact ${mebibytes(bytes)} of tables: only ${left} is free`;
  return new EngineError("DISK_FULL", `${what} beyond the reserve; free some disk space`);
}
