/**
 * The store's side of tombstone GC. It reports state for GC rounds, installs agreed watermarks, and
 * sweeps the records below them. A partition's Merkle tree is unavailable during a sweep.
 */

import type { Actor, Partition } from "../core/base/ids.ts";
import type { PartitionGcState, StoreOutcome, StoreWorkOf } from "../core/events.ts";
import {
  advanceWatermark,
  applyWatermark,
  dropBelowWatermark,
  type GcWatermark,
  sortedEvents,
  toWatermarkUpdate,
} from "../core/versions/gc-watermark.ts";
import type { Versions } from "../core/versions/versions.ts";
import { type KeyRange, keyIn, rangeOfPartition } from "./keyspace.ts";
import { rangesOf } from "./pages.ts";
import type { StoreContext } from "./store-context.ts";
import type { Writes } from "./writes.ts";

export interface CleanupsParts extends StoreContext {
  readonly writes: Writes;
  readonly hintsCounted: Promise<void>;
  isClosed(): boolean;
  /** Called when a sweep fails. The remaining keys wait for the next sweep. */
  onFailure(error: unknown): void;
}

const keysAtOnce = 128;

export class Cleanups {
  readonly #parts: CleanupsParts;
  /** Installs and sweeps are background work, so only one of each runs at a time. */
  #raising: Promise<void> = Promise.resolve();
  #sweeping: Promise<void> = Promise.resolve();

  constructor(parts: CleanupsParts) {
    this.#parts = parts;
  }

  /** Restarts sweeps that a crash interrupted. */
  resume(): void {
    const { partitions, floors, census } = this.#parts;
    for (let partition = 0; partition < partitions; partition++) {
      const { round, expiredBefore } = floors.of(partition);
      const { reapable, expiresFrom } = census.of(partition);
      // Sweep expired values even without causal metadata, or the replicas' trees would differ.
      const isOver = expiresFrom > 0 && expiresFrom <= expiredBefore;
      if (round > 0 && (reapable > 0 || isOver)) this.#sweepLater(partition);
    }
  }

  async idle(): Promise<void> {
    await this.#raising;
    await this.#sweeping;
  }

  survey(): StoreOutcome {
    const { partitions, floors, census, trees } = this.#parts;
    const rounds: PartitionGcState[] = [];
    for (let partition = 0; partition < partitions; partition++) {
      const { round } = floors.of(partition);
      const { reapable, tombstones, expiresFrom } = census.of(partition);
      if (round === 0 && reapable === 0 && expiresFrom === 0) continue;
      const promised = floors.promised(partition);
      const isSweeping = trees.isChanging(partition);
      rounds.push({ partition, round, promised, reapable, tombstones, expiresFrom, isSweeping });
    }
    return { kind: "rounds", rounds };
  }

  /**
   * Reports each actor's newest counter. Syncs local writes first, because the round's anti-entropy
   * step must be able to find every write in the cut.
   */
  async cut({ partition }: StoreWorkOf<"cut">): Promise<StoreOutcome> {
    const { census, floors, trees } = this.#parts;
    const events = new Map<Actor, number>(floors.of(partition).events);
    for (const [actor, counter] of census.of(partition).seen) {
      if ((events.get(actor) ?? 0) < counter) events.set(actor, counter);
    }
    const { round } = floors.of(partition);
    const promised = floors.promised(partition);
    const ready = trees.isWhole(partition) && !trees.isChanging(partition);
    // Saving the unchanged promise syncs the WAL, which makes all earlier writes durable.
    if (ready) await floors.promise(partition, promised);
    return { kind: "cut", ready, round, promised, events: sortedEvents(events) };
  }

  async loose({ partition, isHolder }: StoreWorkOf<"loose">): Promise<StoreOutcome> {
    const { hints, hintsCounted, census, trees } = this.#parts;
    await hintsCounted;
    const isClear = isHolder || (trees.isWhole(partition) && census.of(partition).keys === 0);
    return { kind: "loose", isFree: isClear && !hints.holdsIn(partition) };
  }

  /** Promises each round at most once, so only one leader can collect all owners' promises. */
  async promise({ partition, round }: StoreWorkOf<"promise">): Promise<StoreOutcome> {
    const { floors } = this.#parts;
    if (round <= floors.promised(partition)) {
      const message = `GC round ${round} or a later one is already promised for partition ${partition}`;
      return { kind: "failed", code: "CONFLICT", message, applied: "no" };
    }
    await floors.promise(partition, round);
    return { kind: "durable" };
  }

  readFloor({ partition }: StoreWorkOf<"read-floor">): StoreOutcome {
    const { floors } = this.#parts;
    const promised = floors.promised(partition);
    return { kind: "floor", floor: toWatermarkUpdate(floors.of(partition)), promised };
  }

  raise(work: StoreWorkOf<"raise-floor">): Promise<StoreOutcome> {
    const raising = this.#raising.then(() => this.#raise(work));
    this.#raising = raising.catch(() => {});
    return raising.then(() => ({ kind: "durable" }));
  }

  async #raise({ partition, floor: news }: StoreWorkOf<"raise-floor">): Promise<void> {
    const { floors, trees, census } = this.#parts;
    const before = floors.of(partition);
    if (news.round <= before.round) return;
    const floor = advanceWatermark(before, news);
    floors.expect(partition, floor);
    // The key count is reliable only after the startup scan.
    const isEmpty = trees.isWhole(partition) && census.of(partition).keys === 0;
    trees.changing(partition, 1);
    try {
      const isProven = floors.promised(partition) >= floor.round;
      if (!isProven && !isEmpty) await this.#clear(partition, floor);
      await floors.raise(partition, floor);
      this.#sweepLater(partition);
    } finally {
      trees.changing(partition, -1);
    }
  }

  /** Drops values below a watermark agreed without this node. They may have been deleted since. */
  async #clear(partition: Partition, floor: GcWatermark): Promise<void> {
    const { partitions, floors, incarnations } = this.#parts;
    // Sync pending writes first, or the scan would miss them.
    await floors.promise(partition, 0);
    await this.#rewrite([rangeOfPartition(partition, partitions)], (versions) =>
      dropBelowWatermark(versions, floor),
    );
    incarnations.renew(partition, []);
  }

  #sweepLater(partition: Partition): void {
    const { trees, onFailure } = this.#parts;
    trees.changing(partition, 1);
    this.#sweeping = this.#sweeping
      .then(() => this.#sweep(partition))
      .catch(onFailure)
      .then(() => trees.changing(partition, -1));
  }

  async #sweep(partition: Partition): Promise<void> {
    const { census, floors, trees } = this.#parts;
    const tree = trees.treeOf(partition);
    if (tree === undefined) return;
    const marked = census.takeMarked(partition);
    try {
      await this.#rewrite(rangesOf(tree, marked), (versions) =>
        applyWatermark(versions, floors.of(partition)),
      );
    } catch (error) {
      census.mark(partition, marked);
      throw error;
    }
  }

  /** Applies `change` to every record in the ranges, in batches. */
  async #rewrite(
    ranges: readonly KeyRange[],
    change: (versions: Versions) => Versions,
  ): Promise<void> {
    const { engine, decode, census, writes, isClosed } = this.#parts;
    for (const range of ranges) {
      const scan = engine.scan(range);
      try {
        for (;;) {
          const pairs = await scan.nextMany(keysAtOnce);
          const changing = pairs.flatMap(([engineKey, record]) => {
            const key = keyIn(engineKey);
            if (key === undefined) return [];
            const versions = decode(record);
            if (change(versions) !== versions) return [key];
            census.leave(key, versions);
            return [];
          });
          if (isClosed()) return;
          await writes.rewrite(changing, change);
          if (pairs.length < keysAtOnce) break;
        }
      } finally {
        await scan.close();
      }
    }
  }
}
