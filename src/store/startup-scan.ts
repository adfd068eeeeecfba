/**
 * Reads the whole store in the background after opening, to build the hint counts, Merkle trees and
 * GC statistics. It reads a snapshot taken before the first write, so no write counts twice. The
 * scan reports corruption and continues.
 */

import { setTimeout } from "../../native-free-engine/base/real-timers.ts";
import { isResourceShortage } from "../../native-free-engine/errors.ts";
import { isEngineError, type Pair, type Snapshot } from "../../native-free-engine/index.ts";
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
import { scanBatches } from "./scan-batches.ts";
import type { StoreContext } from "./store-context.ts";

export interface StartupScanDeps extends StoreContext {
  onDamage(partition: Partition | undefined, error: unknown): void;
}

/** Entries per engine read: few enough that a batch blocks the event loop for well under 1 ms. */
const scanBatchSize = 128;
const resourceShortageRetryMs = 100;

export class StartupScan {
  readonly #deps: StartupScanDeps;
  readonly #snapshot: Snapshot;
  #isStopped = false;
  /** Resolves when the hints are counted. Never rejects. */
  readonly hintsCounted: Promise<void>;
  /** Resolves when the scan finishes or is stopped. Never rejects. */
  readonly done: Promise<void>;

  constructor(deps: StartupScanDeps) {
    this.#deps = deps;
    this.#snapshot = deps.engine.snapshot();
    this.hintsCounted = this.#countHints();
    this.done = this.hintsCounted.then(() => this.#buildTrees());
  }

  stop(): void {
    this.#isStopped = true;
  }

  async #countHints(): Promise<void> {
    const { hints, onDamage } = this.#deps;
    try {
      await this.#scanRange(rangeOfKind(kindHint), ([engineKey, record]) => {
        hints.recordChange(decodeHintTarget(engineKey), engineKey, 0, record.length);
      });
    } catch (error) {
      if (!isEngineError(error, "CLOSED")) onDamage(undefined, error);
    }
  }

  async #buildTrees(): Promise<void> {
    const { partitions, trees } = this.#deps;
    for (let partition = 0; partition < partitions && !this.#isStopped; partition++) {
      await this.#buildTree(partition);
      if (!this.#isStopped) trees.setScannedPartitionCount(partition + 1);
    }
    // Closing the snapshot is safe even if the engine has already closed.
    await this.#snapshot.close();
  }

  async #buildTree(partition: Partition): Promise<void> {
    const { partitions, trees, gcStats, decode, onDamage } = this.#deps;
    const reportDamage = (error: unknown): void => {
      if (isEngineError(error, "CLOSED")) return;
      trees.markDamaged(partition);
      onDamage(partition, error);
    };
    try {
      await this.#scanRange(rangeOfPartition(partition, partitions), ([engineKey, record]) => {
        const key = decodeRecordKey(engineKey);
        try {
          const versions = decode(record);
          if (key === undefined) return;
          trees.replaceDigest(key, undefined, digestOf(versions));
          gcStats.recordChange(key, undefined, versions);
        } catch (error) {
          reportDamage(error);
        }
      });
    } catch (error) {
      reportDamage(error);
    }
  }

  async #scanRange(range: EngineKeyRange, onPair: (pair: Pair) => void): Promise<void> {
    let last: Uint8Array | undefined;
    while (!this.#isStopped) {
      const rest = last === undefined ? range : { gt: last, lt: range.lt };
      try {
        const scan = this.#deps.engine.scan({ ...rest, snapshot: this.#snapshot });
        for await (const pairs of scanBatches(scan, scanBatchSize)) {
          for (const pair of pairs) onPair(pair);
          last = pairs.at(-1)?.[0] ?? last;
          if (this.#isStopped) break;
        }
        return;
      } catch (error) {
        // If the process ran out of file descriptors, wait and resume after the last counted key.
        if (!isResourceShortage(error)) throw error;
        await new Promise((resolve) => setTimeout(resolve, resourceShortageRetryMs));
      }
    }
  }
}
