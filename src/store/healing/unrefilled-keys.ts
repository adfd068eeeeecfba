/**
 * Keeps the keys that a quarantine removed from reading as absent, in partitions with several owners.
 * Unlike the keys of a sole owner (sole-copies.ts), they stay writable, so anti-entropy can refill them.
 *
 * A partition has unrefilled keys while the damage log names it. That ends in one of three ways:
 * - The rebuild syncs with a source: an owner whose replica is complete and has no unrefilled keys.
 * - No owner is a source, but every key that the key index lists has a record again. For example,
 *   two owners lost different keys and copied them from each other.
 * - The operator accepts the loss.
 *
 * Until then, a read that finds no record in a logged token range fails with CORRUPTION, unless the
 * key has neither a key entry nor a header, which shows that it was deleted or never existed.
 */
import type { Engine } from "../../../native-free-engine/index.ts";
import { getDirect } from "../../../native-free-engine/online-repair.ts";
import { ClusterError } from "../../errors.ts";
import { type RefillState, replicatedDamageRemedy } from "../../model/base/damage.ts";
import { groupBy } from "../../model/base/group-by.ts";
import type { Partition } from "../../model/base/ids.ts";
import { type Key, partitionOf } from "../../model/base/key.ts";
import {
  decodeIndexKey,
  encodeIndexKey,
  encodeRecordKey,
  kindIndex,
  rangeOfKind,
  selfTarget,
} from "../encoding/keyspace.ts";
import { holdsHeader } from "../encoding/record.ts";
import { findRecord } from "../engine/read-record.ts";
import { scanBatches } from "../engine/scan-batches.ts";
import type { UnrefilledKeysView } from "../store-context.ts";
import { affectedPartitions, type DamageEntry } from "./damage-log.ts";

export interface UnrefilledKeysDeps {
  readonly engine: Engine;
  readonly partitions: number;
  /** The damage log. A change replaces the array. */
  entries(): readonly DamageEntry[];
  refillState(partition: Partition): RefillState;
}

type EntriesByPartition = ReadonlyMap<Partition, readonly DamageEntry[]>;

const keysPerBatch = 256;

export class UnrefilledKeys implements UnrefilledKeysView {
  readonly #deps: UnrefilledKeysDeps;
  #grouped: { entries: readonly DamageEntry[]; byPartition: EntriesByPartition } | undefined;

  constructor(deps: UnrefilledKeysDeps) {
    this.#deps = deps;
  }

  areIn(partition: Partition): boolean {
    if (!this.#byPartition.has(partition)) return false;
    const state = this.#deps.refillState(partition);
    return state !== "synced-with-source" && state !== "done";
  }

  /** The partitions with unrefilled keys whose rebuild has ended. */
  get withoutSource(): Partition[] {
    return [...this.#byPartition.keys()].filter((partition) => this.lacksSource(partition));
  }

  lacksSource(partition: Partition): boolean {
    return this.#byPartition.has(partition) && this.#deps.refillState(partition) === "no-source";
  }

  checkMiss(key: Key): undefined | Promise<undefined> {
    if (this.#byPartition.size === 0) return undefined;
    const entries = this.#entriesOf(key);
    if (entries.length === 0) return undefined;
    const unindexed = entries.find(({ isIndexed }) => !isIndexed);
    if (unindexed !== undefined) throw lostKeysError(unindexed);
    const check = (
      tokenEntry: Uint8Array | undefined,
      keyEntry: Uint8Array | undefined,
    ): undefined => {
      if (holdsHeader(tokenEntry) || keyEntry !== undefined) throw lostKeysError(entries[0]!);
    };
    const { engine } = this.#deps;
    const readKeyEntry = (tokenEntry: Uint8Array | undefined): undefined | Promise<undefined> => {
      const keyEntry = getDirect(engine, encodeIndexKey(key));
      return keyEntry instanceof Promise
        ? keyEntry.then((found) => check(tokenEntry, found))
        : check(tokenEntry, keyEntry);
    };
    // The token entry is read first, because a rebuild of the index replaces the header by a key entry.
    const tokenEntry = getDirect(engine, encodeRecordKey(key, selfTarget));
    return tokenEntry instanceof Promise ? tokenEntry.then(readKeyEntry) : readKeyEntry(tokenEntry);
  }

  checkListing(partition: Partition, source: "records" | "index"): void {
    if (!this.lacksSource(partition)) return;
    const entries = this.#byPartition.get(partition)!;
    const omitted = entries.find(({ isIndexed }) => source === "records" || !isIndexed);
    if (omitted !== undefined) throw lostKeysError(omitted);
  }

  /**
   * Returns those of `candidates` in which every lost key has a record again. Reads the whole key
   * index, and calls `pause` between batches.
   */
  async findRefilled(
    candidates: readonly Partition[],
    pause: () => Promise<void>,
  ): Promise<Set<Partition>> {
    const { engine, partitions } = this.#deps;
    const refilled = new Set(
      candidates.filter((one) => this.#byPartition.get(one)?.every(({ isIndexed }) => isIndexed)),
    );
    const scan = engine.scan({ ...rangeOfKind(kindIndex), values: false, lowPriority: true });
    for await (const pairs of scanBatches(scan, keysPerBatch)) {
      if (refilled.size === 0) break;
      for (const [indexKey] of pairs) {
        const key = decodeIndexKey(indexKey);
        const partition = partitionOf(key, partitions);
        if (!refilled.has(partition) || this.#entriesOf(key).length === 0) continue;
        const hasRecord = (await findRecord(engine, key)) !== undefined;
        // Tombstone GC may have deleted the record and its index entry since the scan began.
        if (!hasRecord && (await engine.has(indexKey))) refilled.delete(partition);
      }
      await pause();
    }
    return refilled;
  }

  /** Returns the entries of the files that may have held the key, if it may be unrefilled. */
  #entriesOf(key: Key): DamageEntry[] {
    const partition = partitionOf(key, this.#deps.partitions);
    if (!this.areIn(partition)) return [];
    return this.#byPartition
      .get(partition)!
      .filter(({ tokens }) =>
        tokens.some(([first, last]) => first <= key.high && key.high <= last),
      );
  }

  get #byPartition(): EntriesByPartition {
    const entries = this.#deps.entries();
    if (entries !== this.#grouped?.entries) {
      const { partitions } = this.#deps;
      const byPartition = groupBy(entries, (entry) => affectedPartitions([entry], partitions));
      this.#grouped = { entries, byPartition };
    }
    return this.#grouped.byPartition;
  }
}

function lostKeysError({ problem }: DamageEntry): ClusterError {
  const cause = `the call needs keys that were lost with a damaged file (${problem})`;
  return new ClusterError(
    "CORRUPTION",
    `${cause}, and no other owner has refilled them; ${replicatedDamageRemedy}`,
  );
}
