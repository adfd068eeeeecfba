/** The store's point reads. A read that the engine serves at once allocates no promise. */

import { assert } from "../../../native-free-engine/base/assert.ts";
import { lacksSpaceForPut } from "../../../native-free-engine/online-repair.ts";
import type { KeyRead, StoreOutcome } from "../../core/events.ts";
import type { Millis, NodeId } from "../../model/base/ids.ts";
import { type Key, partitionOf } from "../../model/base/key.ts";
import { applyWatermark, type GcWatermark } from "../../model/versions/gc-watermark.ts";
import { merge, noVersions, type Versions } from "../../model/versions/versions.ts";
import { selfTarget } from "../encoding/keyspace.ts";
import type { OutcomeCallback, OutcomeQueue } from "../outcomes.ts";
import type { StoreContext } from "../store-context.ts";
import type { RecordStore } from "./record-store.ts";
import { hintGcRound } from "./writes.ts";

export interface StoreReaderDeps extends StoreContext {
  readonly records: RecordStore;
  readonly outcomes: OutcomeQueue;
}

type StoredVersions = Extract<StoreOutcome, { kind: "versions" }>;

export class StoreReader {
  readonly #deps: StoreReaderDeps;

  constructor(deps: StoreReaderDeps) {
    this.#deps = deps;
  }

  /** Starts all reads at once, so that those that wait for a slow disk overlap. */
  readBatch(reads: readonly KeyRead[], done: OutcomeCallback): void {
    assert(reads.length > 0, "a read batch must have at least one key");
    const { outcomes, clock, engine } = this.#deps;
    const now = clock.now();
    const results: StoreOutcome[] = new Array(reads.length);
    let remaining = reads.length;
    const finish = (index: number, result: StoreOutcome): void => {
      results[index] = result;
      remaining -= 1;
      if (remaining === 0)
        outcomes.deliver(done, {
          kind: "read-results",
          results,
          isDiskFull: lacksSpaceForPut(engine),
        });
    };
    for (let i = 0; i < reads.length; i++) {
      try {
        const { key, targets } = reads[i]!;
        const result =
          targets.length === 0 ? this.#readData(key, now) : this.#readHints(key, targets);
        if (result instanceof Promise) void this.#finishLater(result, i, finish);
        else finish(i, result);
      } catch (error) {
        finish(i, outcomes.toFailure(error));
      }
    }
  }

  async #finishLater(
    read: Promise<StoreOutcome>,
    index: number,
    finish: (index: number, result: StoreOutcome) => void,
  ): Promise<void> {
    finish(index, await read.catch((error: unknown) => this.#deps.outcomes.toFailure(error)));
  }

  #readData(key: Key, now: Millis): StoredVersions | Promise<StoredVersions> {
    const { records, watermarks, partitions } = this.#deps;
    const watermark = watermarks.effectiveAt(partitionOf(key, partitions), now);
    const stored = records.read(key, selfTarget);
    const isUnmerged = records.unmerged.has(key);
    if (stored instanceof Promise)
      return stored.then((versions) => toOutcome(versions, watermark, isUnmerged));
    return toOutcome(stored, watermark, isUnmerged);
  }

  async #readHints(key: Key, targets: readonly NodeId[]): Promise<StoreOutcome> {
    let versions = noVersions;
    for (const target of targets)
      versions = merge(versions, await this.#deps.records.read(key, target));
    return { kind: "versions", versions, round: hintGcRound, watermark: undefined };
  }
}

function toOutcome(stored: Versions, watermark: GcWatermark, isUnmerged: boolean): StoredVersions {
  const { round, events } = watermark;
  const versions = applyWatermark(stored, watermark);
  const counters = round > 0 ? events : undefined;
  const outcome: StoredVersions = { kind: "versions", versions, round, watermark: counters };
  return isUnmerged ? { ...outcome, isUnmerged } : outcome;
}
