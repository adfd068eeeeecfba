/** Detects periods with few writes, which the scheduler uses for extra compaction work. */
import type { Clock } from "../env/clock.ts";
import type { EngineSettings } from "../options.ts";
import type { LsmTree } from "../read/tree.ts";

interface IdleDetectorDeps {
  readonly tree: LsmTree;
  readonly settings: EngineSettings;
  readonly clock: Clock;
}

/**
 * An idle period ends once this fraction of a memtable is written. Keep it small: a steady load that
 * counts as idle rewrites the base level after every flush, instead of after every eighth.
 */
const idleWriteFraction = 1 / 1024;

export class IdleDetector {
  readonly #deps: IdleDetectorDeps;
  /** Time and sequence number at the start of the current low-write period. */
  #periodStartMs = 0;
  #periodStartSequence = 0;

  constructor(deps: IdleDetectorDeps) {
    this.#deps = deps;
  }

  /**
   * True after a period with few writes and no pending flush. An empty flush queue is not enough,
   * because flushes can be 0.5 s apart under full load. Treating those gaps as idle time made puts
   * 30% slower, and raised the write amplification of sequential puts from 3.2 to 4.8.
   */
  get isIdle(): boolean {
    const { tree, settings, clock } = this.#deps;
    const now = clock.elapsed();
    const written = tree.sequence - this.#periodStartSequence;
    if (tree.sealedSegments.length > 0 || written > settings.memtableBytes * idleWriteFraction) {
      this.#periodStartSequence = tree.sequence;
      this.#periodStartMs = now;
    }
    return now - this.#periodStartMs >= settings.tuning.idleMs * settings.tuning.idlePeriods;
  }
}
