/** The state shared by the components of a store. */

import type { Engine } from "../../native-free-engine/index.ts";
import type { Partition } from "../model/base/ids.ts";
import type { Key } from "../model/base/key.ts";
import type { VectorPruner } from "../model/versions/vector-pruner.ts";
import type { Versions } from "../model/versions/versions.ts";
import type { DotAllocator } from "./state/dot-allocator.ts";
import type { ExpiryHorizons, Horizon } from "./state/expiry-horizons.ts";
import type { GcStatistics } from "./state/gc-statistics.ts";
import type { GcWatermarks } from "./state/gc-watermarks.ts";
import type { HintCounts } from "./state/hint-counts.ts";
import type { KeyIndex } from "./state/key-index.ts";
import type { MerkleTrees } from "./state/merkle-trees.ts";
import type { StoredLocks } from "./state/stored-locks.ts";
import type { SweptWatermarks } from "./state/swept-watermarks.ts";
import type { ChangeFeed } from "./watch/change-feed.ts";

export interface StoreClock {
  /** Wall-clock time in Unix milliseconds. */
  now(): number;
  /** Monotonic time in milliseconds. */
  elapsed(): number;
}

/** The keys that a quarantine removed, and that no other owner has refilled (healing/unrefilled-keys.ts). */
export interface UnrefilledKeysView {
  areIn(partition: Partition): boolean;
  /** The partitions for which `lacksSource` holds. */
  readonly withoutSource: readonly Partition[];
  /** True if the partition has such keys although its rebuild has ended, so the replica serves listings. */
  lacksSource(partition: Partition): boolean;
  /** Call if a key has no data record. Throws or rejects with CORRUPTION if the record may be lost. */
  checkMiss(key: Key): undefined | Promise<undefined>;
  /** Throws CORRUPTION if `lacksSource` holds, and a scan of `source` may not find every lost key. */
  checkListing(partition: Partition, source: "records" | "index"): void;
}

export interface StoreContext {
  readonly engine: Engine;
  readonly clock: StoreClock;
  readonly partitions: number;
  readonly trees: MerkleTrees;
  readonly gcStats: GcStatistics;
  /** Each partition's GC watermark. Tombstones below it are on all replicas and can be removed. */
  readonly watermarks: GcWatermarks;
  readonly horizons: ExpiryHorizons;
  readonly swept: SweptWatermarks;
  /** Above this total size of its values, a record is never rewritten only to remove metadata. */
  readonly rewrittenValueBytesMax: number;
  readonly pruner: VectorPruner;
  readonly hints: HintCounts;
  readonly locks: StoredLocks;
  readonly index: KeyIndex;
  readonly changes: ChangeFeed;
  /** Undefined in a store without self-healing. */
  readonly unrefilledKeys?: UnrefilledKeysView | undefined;
  /** Assigns each new write its dot: a unique pair of writer ID and counter. */
  readonly dotAllocator: DotAllocator;
  /** Applies the given expiry horizons. Default: the current ones. The record is `bytes[start, end)`. */
  decode(bytes: Uint8Array, horizons?: readonly Horizon[], start?: number, end?: number): Versions;
  /** Like `decode`, but also accepts a header, whose values are all zeros. */
  decodeMetadata(entry: Uint8Array, horizons?: readonly Horizon[]): Versions;
}
