/** Slows writes down to the measured speed of flushes and compactions when those fall behind. */
import { referencedBlobBytes } from "../blob/usage.ts";
import type { Clock } from "../env/clock.ts";
import type { EngineSettings } from "../options.ts";
import type { LsmTree } from "../read/tree.ts";
import { writePressure } from "./level-sizes.ts";
import type { CompactionPlan } from "./picker.ts";

/** Initial value and sample weight for the moving average of flush and compaction throughput. */
const initialBytesPerMs = 100_000;
const throughputSampleWeight = 0.3;

interface WriteThrottleDeps {
  readonly clock: Clock;
  readonly settings: EngineSettings;
  readonly tree: LsmTree;
}

export class WriteThrottle {
  /** The `writePressure` of the current version. */
  intensity = 0;
  readonly #deps: WriteThrottleDeps;
  /** Throughput of flushes and of level 0 compactions, in bytes per millisecond. */
  #flushBytesPerMs = initialBytesPerMs;
  #compactionBytesPerMs = initialBytesPerMs;
  /** Time spent on deeper levels since the last level 0 compaction, which had to wait for them. */
  #deeperCompactionMs = 0;

  constructor(deps: WriteThrottleDeps) {
    this.#deps = deps;
  }

  /**
   * Write delay in milliseconds per byte, proportional to the flush or compaction backlog. When the
   * backlog is at half its limit, writes run only as fast as the background jobs.
   */
  get stallMsPerByte(): number {
    const { tree, settings } = this.#deps;
    const compacting = (2 * this.intensity) / this.#compactionBytesPerMs;
    if (tree.sealedSegments.length < settings.tuning.sealedMax) return compacting;
    // The flush queue is full, so writes will block when the active memtable fills. Slow writes
    // down gradually before they block.
    const fillRatio = Math.min(1, tree.activeSegment.memtable.end / settings.memtableBytes);
    return Math.max(compacting, (2 * fillRatio) / this.#flushBytesPerMs);
  }

  onVersionChanged(): void {
    const { tree, settings } = this.#deps;
    const { version } = tree.tableSet;
    this.intensity = writePressure(version, settings.tuning.limits, tree.sealedSegments.length);
  }

  onFlushed(bytes: number, startMs: number): void {
    this.#flushBytesPerMs = this.#updatedAverage(this.#flushBytesPerMs, bytes, startMs);
  }

  /** Measures how fast data leaves level 0, which is the rate that writes can sustain. */
  onCompacted(plan: CompactionPlan, startMs: number): void {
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

  /** Adds a job that began at `startMs` to a moving average of bytes per millisecond. */
  #updatedAverage(average: number, bytes: number, startMs: number): number {
    const ms = Math.max(1, this.#deps.clock.elapsed() - startMs);
    return Math.max(1, average + (bytes / ms - average) * throughputSampleWeight);
  }
}
