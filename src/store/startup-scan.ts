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
  type KeyRange,
  keyIn,
  kindHint,
  rangeOfKind,
  rangeOfPartition,
  targetIn,
} from "./keyspace.ts";
import type { StoreContext } from "./store-context.ts";

export interface RecountParts extends StoreContext {
  onDamage(partition: Partition | undefined, error: unknown): void;
}

/** Small enough that one batch blocks the event loop for well under 1 ms. */
const pairsAtOnce = 128;
const shortageRetryMs = 100;

export class Recount {
  readonly #parts: RecountParts;
  #isStopped = false;
  /** Resolves when the hints are counted. Never rejects. */
  readonly hintsCounted: Promise<void>;
  /** Resolves when the scan finishes or is stopped. Never rejects. */
  readonly done: Promise<void>;

  constructor(parts: RecountParts) {
    this.#parts = parts;
    const snapshot = parts.engine.snapshot();
    this.hintsCounted = this.#countHints(snapshot);
    this.done = this.hintsCounted.then(() => this.#makeTrees(snapshot));
  }

  stop(): void {
    this.#isStopped = true;
  }

  async #countHints(snapshot: Snapshot): Promise<void> {
    const { hints, onDamage } = this.#parts;
    try {
      await this.#each(rangeOfKind(kindHint), snapshot, ([engineKey, record]) => {
        hints.changed(targetIn(engineKey), { engineKey, before: 0, after: record.length });
      });
    } catch (error) {
      if (!isClosed(error)) onDamage(undefined, error);
    }
  }

  async #makeTrees(snapshot: Snapshot): Promise<void> {
    const { partitions, trees } = this.#parts;
    for (let partition = 0; partition < partitions && !this.#isStopped; partition++) {
      await this.#makeTree(partition, snapshot);
      if (!this.#isStopped) trees.readyBelow(partition + 1);
    }
    // This is safe even if the engine has already closed.
    await snapshot.close();
  }

  async #makeTree(partition: Partition, snapshot: Snapshot): Promise<void> {
    const { partitions, trees, census, decode, onDamage } = this.#parts;
    const damage = (error: unknown): void => {
      if (isClosed(error)) return;
      trees.damaged(partition);
      onDamage(partition, error);
    };
    try {
      await this.#each(rangeOfPartition(partition, partitions), snapshot, ([engineKey, record]) => {
        const key = keyIn(engineKey);
        try {
          const versions = decode(record);
          if (key === undefined) return;
          trees.replace(key, undefined, digestOf(versions));
          census.changed(key, undefined, versions);
        } catch (error) {
          damage(error);
        }
      });
    } catch (error) {
      damage(error);
    }
  }

  async #each(range: KeyRange, snapshot: Snapshot, onPair: (pair: Pair) => void): Promise<void> {
    let last: Uint8Array | undefined;
    while (!this.#isStopped) {
      const rest = last === undefined ? range : { gt: last, lt: range.lt };
      try {
        return await this.#drain(this.#parts.engine.scan({ ...rest, snapshot }), (pair) => {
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
        const pairs = await scan.nextMany(pairsAtOnce);
        for (const pair of pairs) onPair(pair);
        if (pairs.length < pairsAtOnce) break;
      }
    } finally {
      await scan.close();
    }
  }
}

function isClosed(error: unknown): boolean {
  return isEngineError(error, "CLOSED");
}
