/**
 * Reads the whole store in the background after opening, to build the hint counts, Merkle trees and
 * GC statistics. It reads a snapshot taken before the first write, so no write counts twice. The
 * scan reports corruption and continues.
 */

import { setTimeout } from "node:timers/promises";
import { isShortage } from "../../native-free-engine/errors.ts";
import {
  isEngineError,
  type Pair,
  type Scan,
  type Snapshot,
} from "../../native-free-engine/index.ts";
import type { Partition } from "../core/base/ids.ts";
import { digestOf } from "../core/versions/digest.ts";
import {
  decodeHintTarget,
  decodeRecordKey,
  type EngineKeyRange,
  kindHint,
  rangeOfKind,
  rangeOfPartition,
} from "./keyspace.ts";
import type { StoreContext } from "./store-context.ts";

export interface StartupScanDeps extends StoreContext {
  onDamage(partition: Partition | undefined, error: unknown): void;
}

/** Small enough that one batch blocks the event loop for well under 1 ms. */
const scanBatchSize = 128;
const shortageRetryMs = 100;

export class StartupScan {
  readonly #deps: StartupScanDeps;
  #isStopped = false;
  /** Resolves when the hints are counted. Never rejects. */
  readonly hintsCounted: Promise<void>;
  /** Resolves when the scan finishes or is stopped. Never rejects. */
  readonly done: Promise<void>;

  constructor(deps: StartupScanDeps) {
    this.#deps = deps;
    const snapshot = deps.engine.snapshot();
    this.hintsCounted = this.#countHints(snapshot);
    this.done = this.hintsCounted.then(() => this.#buildTrees(snapshot));
  }

  stop(): void {
    this.#isStopped = true;
  }

  async #countHints(snapshot: Snapshot): Promise<void> {
    const { hints, onDamage } = this.#deps;
    try {
      await this.#scanRange(rangeOfKind(kindHint), snapshot, ([engineKey, record]) => {
        hints.recordChange(decodeHintTarget(engineKey), {
          engineKey,
          before: 0,
          after: record.length,
        });
      });
    } catch (error) {
      if (!isEngineClosedError(error)) onDamage(undefined, error);
    }
  }

  async #buildTrees(snapshot: Snapshot): Promise<void> {
    const { partitions, trees } = this.#deps;
    for (let partition = 0; partition < partitions && !this.#isStopped; partition++) {
      await this.#buildTree(partition, snapshot);
      if (!this.#isStopped) trees.setScannedCount(partition + 1);
    }
    // This is safe even if the engine has already closed.
    await snapshot.close();
  }

  async #buildTree(partition: Partition, snapshot: Snapshot): Promise<void> {
    const { partitions, trees, gcStats, decode, onDamage } = this.#deps;
    const reportDamage = (error: unknown): void => {
      if (isEngineClosedError(error)) return;
      trees.markDamaged(partition);
      onDamage(partition, error);
    };
    try {
      await this.#scanRange(
        rangeOfPartition(partition, partitions),
        snapshot,
        ([engineKey, record]) => {
          const key = decodeRecordKey(engineKey);
          try {
            const versions = decode(record);
            if (key === undefined) return;
            trees.replace(key, undefined, digestOf(versions));
            gcStats.recordChange(key, undefined, versions);
          } catch (error) {
            reportDamage(error);
          }
        },
      );
    } catch (error) {
      reportDamage(error);
    }
  }

  async #scanRange(
    range: EngineKeyRange,
    snapshot: Snapshot,
    onPair: (pair: Pair) => void,
  ): Promise<void> {
    let last: Uint8Array | undefined;
    while (!this.#isStopped) {
      const rest = last === undefined ? range : { gt: last, lt: range.lt };
      try {
        return await this.#drain(this.#deps.engine.scan({ ...rest, snapshot }), (pair) => {
          last = pair[0];
          onPair(pair);
        });
      } catch (error) {
        // A descriptor shortage is not damage: continue after the last counted key.
        if (!isShortage(error)) throw error;
        await setTimeout(shortageRetryMs);
      }
    }
  }

  async #drain(scan: Scan, onPair: (pair: Pair) => void): Promise<void> {
    try {
      while (!this.#isStopped) {
        const pairs = await scan.nextMany(scanBatchSize);
        for (const pair of pairs) onPair(pair);
        if (pairs.length < scanBatchSize) break;
      }
    } finally {
      await scan.close();
    }
  }
}

function isEngineClosedError(error: unknown): boolean {
  return isEngineError(error, "CLOSED");
}
