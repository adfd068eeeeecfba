/** Counts the expired keys that tombstone GC may remove. Each removal is an entry of the change log. */

import type { StoreWork, StoreWorkOf } from "../../../src/core/events.ts";
import type { NodeId } from "../../../src/model/base/ids.ts";
import { type Key, partitionOf, toMapKey } from "../../../src/model/base/key.ts";
import type { Entry } from "../../../src/model/versions/versions.ts";

export class ExpirySweeps {
  readonly #partitions: number;
  /** Every expiry time that a write has given to a key. */
  readonly #expiries = new Map<string, { partition: number; times: Set<number> }>();
  /** The expiry cutoff of the last GC watermark, by node and partition. */
  readonly #cutoffs = new Map<string, number>();
  readonly #sweeps: { at: number; node: NodeId; count: number }[] = [];

  constructor(partitions: number) {
    this.#partitions = partitions;
  }

  recordStoreWork(at: number, node: NodeId, work: StoreWork): void {
    if (work.kind === "install-watermark") this.#recordSweep(at, node, work);
    if (work.kind === "merge") this.recordEntries(work.entries);
    if (work.kind === "replicate") this.recordEntries(work.writes);
    if (work.kind === "write-batch")
      for (const { key, change } of work.writes) this.#recordExpiry(key, change.expiresAt);
  }

  /** The most expired keys that one node removed in the sweeps that began during the interval. */
  sweptKeysMax(from: number, to: number): number {
    const totals = new Map<NodeId, number>();
    for (const { at, node, count } of this.#sweeps)
      if (at >= from && at <= to) totals.set(node, (totals.get(node) ?? 0) + count);
    return Math.max(0, ...totals.values());
  }

  recordEntries(entries: readonly Entry[]): void {
    for (const { key, versions } of entries)
      for (const { expiresAt } of versions.siblings) this.#recordExpiry(key, expiresAt);
  }

  #recordExpiry(key: Key, expiresAt: number): void {
    if (expiresAt === 0) return;
    const name = toMapKey(key);
    const known = this.#expiries.get(name);
    if (known !== undefined) known.times.add(expiresAt);
    else {
      const partition = partitionOf(key, this.#partitions);
      this.#expiries.set(name, { partition, times: new Set([expiresAt]) });
    }
  }

  #recordSweep(at: number, node: NodeId, work: StoreWorkOf<"install-watermark">): void {
    const name = `${node} ${work.partition}`;
    const [from, to] = [this.#cutoffs.get(name) ?? 0, work.watermark.expiredBefore];
    this.#cutoffs.set(name, to);
    const swept = [...this.#expiries.values()].filter(
      ({ partition, times }) =>
        partition === work.partition && [...times].some((time) => time > from && time <= to),
    );
    if (swept.length > 0) this.#sweeps.push({ at, node, count: swept.length });
  }
}
