/**
 * Decides which automatic compaction runs next, in this order: a level that exceeds its target, the
 * reclaimer's garbage, idle work, then read cost. Garbage also follows each compaction by size, so
 * that heavy writes cannot starve it.
 *
 * The last two only reduce the number of sorted runs, so each needs a budget:
 * - Reads add the cost of the extra runs that they search. A compaction starts once reads have cost
 *   as much as it will, even while writes continue. A compaction by size resets this budget, because
 *   it merges those runs too. Otherwise a long load would end with a rewrite of every level.
 * - Flushes add to the budget for emptying level 0 when the database is idle. Without this limit,
 *   each short burst of writes would cause a rewrite of the whole base level.
 */

import type { TableSet } from "../manifest/table-set.ts";
import { totalTableBytes, type Version } from "../manifest/version.ts";
import type { EngineTuning, LevelLimits } from "../options.ts";
import { baseLevel, level0Backlog, writePressure } from "./level-sizes.ts";
import {
  type CompactionPlan,
  type PickState,
  pickCompaction,
  pickNewestRun,
  pickTombstoneCompaction,
} from "./picker.ts";
import {
  exceedsPartition,
  flushSplitKeys,
  inputBytesMax,
  keysInside,
  totalMergeBytes,
} from "./split-keys.ts";

/** Bytes that a compaction merges in about the time of a Bloom filter probe, and of a seek. */
const bytesPerFilterProbe = 32;
const bytesPerScanSeek = 2048;
/** Reads start no compaction below this cost, because each has a fixed cost of several fsyncs. */
const readCostBytesMin = 16 << 20;

/** Totals since the engine was opened. */
export interface ReadCounts {
  /** Tables that a get searched without finding its key. */
  readonly filterSkips: number;
  readonly extraScanSeeks: number;
}

/** Plans a compaction of `version`, or returns undefined if none is needed. */
export type PlanSource = (version: Version) => CompactionPlan | undefined;

export interface PickedCompaction {
  readonly plan: CompactionPlan;
  readonly reason: "size" | "garbage" | "reads" | "idle" | "tombstones";
}

export class CompactionPolicy {
  readonly #limits: LevelLimits;
  readonly #idleTableBytesMax: number;
  readonly #readCounts: () => ReadCounts;
  readonly #pickState: PickState = { cursors: [] };
  #flushSplitKeys: readonly Uint8Array[] = [];
  #idleBudgetBytes: number;
  #wasLastBySize = false;
  /** True from a lazy open until the first flush. */
  #defersSizeCompactions: boolean;
  /** The part of the total read cost that compactions have used, or that no compaction can lower. */
  #usedReadCostBytes = 0;

  constructor(tuning: EngineTuning, version: Version, readCounts: () => ReadCounts) {
    const { limits, opensLazily } = tuning;
    this.#limits = limits;
    this.#idleTableBytesMax = tuning.idleTableBytesMax;
    this.#readCounts = readCounts;
    this.#defersSizeCompactions = opensLazily;
    this.#idleBudgetBytes = opensLazily ? 0 : level0Backlog(version) * inputBytesMax(limits);
  }

  get #readBudgetBytes(): number {
    const { filterSkips, extraScanSeeks } = this.#readCounts();
    const total = filterSkips * bytesPerFilterProbe + extraScanSeeks * bytesPerScanSeek;
    return total - this.#usedReadCostBytes;
  }

  /** Returns the next compaction, if any. Call `onCompacted` if it runs. */
  pick(version: Version, isIdle: boolean, garbage?: CompactionPlan): PickedCompaction | undefined {
    const isGarbageFirst = garbage !== undefined && this.#wasLastBySize;
    // The flush at a clean stop can make a compaction due. It can wait for the next writes, unless
    // those would be stalled.
    const isDeferred = this.#defersSizeCompactions && writePressure(version, this.#limits, 1) === 0;
    const plan = isDeferred || isGarbageFirst ? undefined : this.pickBySize(version);
    if (plan !== undefined) return { plan, reason: "size" };
    if (garbage !== undefined) return { plan: garbage, reason: "garbage" };
    return (isIdle ? this.pickWhenIdle(version) : undefined) ?? this.pickForReads(version);
  }

  pickBySize(version: Version): CompactionPlan | undefined {
    return pickCompaction(version, this.#limits, this.#pickState);
  }

  /** Empties level 0 first, because each of its sublevels slows every read. */
  pickWhenIdle(version: Version): PickedCompaction | undefined {
    const emptiesLevel0 =
      version.levels[0]!.length > 0 &&
      this.#idleBudgetBytes > 0 &&
      totalTableBytes(version.levels.flat()) <= this.#idleTableBytesMax;
    const plan = (emptiesLevel0 ? pickNewestRun : pickTombstoneCompaction)(version, this.#limits);
    return plan && { plan, reason: emptiesLevel0 ? "idle" : "tombstones" };
  }

  pickForReads(version: Version): PickedCompaction | undefined {
    if (this.#readBudgetBytes < readCostBytesMin) return undefined;
    const plan = pickNewestRun(version, this.#limits);
    if (plan === undefined) this.#usedReadCostBytes += this.#readBudgetBytes;
    return plan && costOf(plan) <= this.#readBudgetBytes ? { plan, reason: "reads" } : undefined;
  }

  /** Updates the budgets. `version` includes the result of the compaction. */
  onCompacted({ plan, reason }: PickedCompaction, version: Version): void {
    this.#wasLastBySize = reason === "size";
    if (reason === "size") this.#usedReadCostBytes += this.#readBudgetBytes;
    if (reason === "reads") this.#usedReadCostBytes += costOf(plan);
    if (reason === "idle") this.#idleBudgetBytes -= costOf(plan);
    if (version.levels[0]!.length === 0) this.#idleBudgetBytes = 0;
  }

  onFlushed(): void {
    this.#defersSizeCompactions = false;
    this.#idleBudgetBytes += inputBytesMax(this.#limits);
  }

  /** Returns the split keys for a flush that is about to start. */
  nextFlushSplitKeys(tableSet: TableSet): readonly Uint8Array[] {
    const limits = this.#limits;
    const { version } = tableSet;
    const level0 = version.levels[0]!;
    const base = version.levels[Math.max(1, baseLevel(version, limits))]!;
    if (base.length > 0) {
      this.#flushSplitKeys = flushSplitKeys(this.#flushSplitKeys, level0, base, limits);
    } else if (this.#flushSplitKeys.length === 0 && exceedsPartition(level0, limits)) {
      // The first compaction has not finished, so there are no table boundaries to choose from.
      const newest = tableSet.handle(level0[0]!.number)!;
      const quartiles = newest.isOpen ? [0.25, 0.5, 0.75] : [];
      const keys = quartiles.map((fraction) => newest.table().keyAtFraction(fraction));
      this.#flushSplitKeys = keysInside(keys, newest.info);
    }
    return this.#flushSplitKeys;
  }

  /**
   * Returns the split keys for a merge. Tables of the base level also end at the split keys of
   * flushes. Otherwise the compactions on both sides of such a key would rewrite the same table.
   */
  splitKeysFor(plan: CompactionPlan & { kind: "merge" }): readonly Uint8Array[] {
    if (plan.from > 0) return plan.splitKeys;
    return keysInside([...plan.splitKeys, ...this.#flushSplitKeys], plan.range);
  }
}

function costOf(plan: CompactionPlan): number {
  return plan.kind === "merge" ? totalMergeBytes(plan.runs.flat()) : 0;
}
