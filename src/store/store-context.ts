/** The state shared by the components of a store. */

import type { Engine } from "../../native-free-engine/index.ts";
import type { VectorPruner } from "../core/versions/vector-pruner.ts";
import type { Versions } from "../core/versions/versions.ts";
import type { ChangeFeed } from "./change-feed.ts";
import type { DotAllocator } from "./dot-allocator.ts";
import type { GcStatistics } from "./gc-statistics.ts";
import type { GcWatermarks } from "./gc-watermarks.ts";
import type { HintCounts } from "./hint-counts.ts";
import type { KeyIndex } from "./key-index.ts";
import type { MerkleTrees } from "./merkle-trees.ts";
import type { SweptWatermarks } from "./swept-watermarks.ts";

export interface StoreClock {
  /** Wall-clock time in Unix milliseconds. */
  now(): number;
  /** Monotonic time in milliseconds. */
  elapsed(): number;
}

export interface StoreContext {
  readonly engine: Engine;
  readonly clock: StoreClock;
  readonly partitions: number;
  readonly trees: MerkleTrees;
  readonly gcStats: GcStatistics;
  /** Each partition's GC watermark. Tombstones below it are on all replicas and can be removed. */
  readonly watermarks: GcWatermarks;
  readonly swept: SweptWatermarks;
  /** Above this total size of its values, a record is never rewritten only to remove metadata. */
  readonly rewrittenValueBytesMax: number;
  readonly pruner: VectorPruner;
  readonly hints: HintCounts;
  readonly index: KeyIndex;
  readonly changes: ChangeFeed;
  /** Assigns each new write its dot: a unique pair of writer ID and counter. */
  readonly dotAllocator: DotAllocator;
  decode(record: Uint8Array): Versions;
}
