/**
 * Plans the steps of a manual compaction. Tables in the key range move down level by level. A
 * bottom-level table is rewritten once if the rewrite may drop entries. Other compactions may run
 * between the steps. Each level is visited once, in key order, and newer data is ignored, so
 * concurrent writes cannot keep the compaction running forever.
 */

import { compare } from "../base/bytes.ts";
import { type KeyBounds, overlappingTables, overlaps, type Version } from "../manifest/version.ts";
import type { LevelLimits } from "../options.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import { type CompactionPlan, planInPlace, planIntoNextLevel, planLevel0 } from "./picker.ts";
import { inputBytesMax, totalMergeBytes } from "./split-keys.ts";

export interface RangeCompactionOptions {
  readonly bounds: KeyBounds;
  readonly limits: LevelLimits;
  /** Tables with a file number below this value existed when the compaction began. */
  readonly fileNumberEnd: number;
  /** Entries with a sequence number below this value were in tables when the compaction began. */
  readonly sequenceEnd: number;
  /** Whether a table contains overwritten versions that were kept for snapshots. */
  readonly hasShadowedVersions: (table: TableInfo) => boolean;
  /** Whether a table at the bottom level was written with other settings. */
  readonly isOutdated?: (table: TableInfo, level: number) => boolean;
}

export class RangeCompaction {
  readonly #options: RangeCompactionOptions;
  /** The level whose tables are moving down, and the last key that has left it. */
  #level = 1;
  #lastKey: Uint8Array | undefined;

  constructor(options: RangeCompactionOptions) {
    this.#options = options;
  }

  /** Returns the next step, or undefined if none remains. The caller must run each step. */
  next(version: Version, now: number): CompactionPlan | undefined {
    const { bounds, limits, fileNumberEnd, hasShadowedVersions, isOutdated } = this.#options;
    const shouldRewrite = (table: TableInfo) =>
      table.tombstones > 0 || table.firstExpiry > 0 || hasShadowedVersions(table);
    const level0 = version.levels[0]!.filter((table) => table.number < fileNumberEnd);
    const oldest = level0.findLast((table) => overlaps(table, bounds));
    if (oldest !== undefined)
      return planLevel0(version, limits, oldest, { candidates: level0, shouldRewrite });
    const touched = version.levels.map((tables, level) =>
      level === 0 ? [] : overlappingTables(tables, bounds),
    );
    const lowest = touched.findLastIndex((tables) => tables.length > 0);
    for (; this.#level < lowest; this.#level++, this.#lastKey = undefined) {
      const step = this.#nextStepInputs(touched[this.#level]!, version.levels[this.#level + 1]!);
      if (step.length === 0) continue;
      const plan = planIntoNextLevel(version, limits, this.#level, step, shouldRewrite);
      if (plan.to > plan.from) this.#lastKey = step.at(-1)!.largest;
      return plan;
    }
    const stale = touched[lowest]?.find(
      (table) =>
        table.number < fileNumberEnd &&
        (table.tombstones > 0 ||
          (table.firstExpiry > 0 && table.firstExpiry <= now) ||
          hasShadowedVersions(table) ||
          isOutdated?.(table, lowest)),
    );
    return stale === undefined ? undefined : planInPlace(version, limits, lowest, [stale]);
  }

  /** Selects adjacent tables within `inputBytesMax`, starting with the first that must move. */
  #nextStepInputs(tables: readonly TableInfo[], below: readonly TableInfo[]): TableInfo[] {
    const { limits, sequenceEnd } = this.#options;
    const lastKey = this.#lastKey;
    const start = tables.findIndex(
      ({ minSequence, largest }) =>
        minSequence < sequenceEnd && (lastKey === undefined || compare(largest, lastKey) > 0),
    );
    if (start === -1) return [];
    const step = [tables[start]!];
    for (const table of tables.slice(start + 1)) {
      // A table that overlaps nothing in the next level is selected alone, for a trivial move.
      if ([step[0]!, table].some((each) => overlappingTables(below, each).length === 0)) break;
      const range = { smallest: step[0]!.smallest, largest: table.largest };
      const inputs = [[...step, table], overlappingTables(below, range)];
      if (inputs.some((each) => totalMergeBytes(each) > inputBytesMax(limits))) break;
      step.push(table);
    }
    return step;
  }
}
