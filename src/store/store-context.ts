/** The state shared by the components of a store. */

import type { Engine } from "../../native-free-engine/index.ts";
import type { Versions } from "../core/versions/versions.ts";
import type { Incarnations } from "./dot-allocator.ts";
import type { Census } from "./gc-statistics.ts";
import type { Floors } from "./gc-watermarks.ts";
import type { HintCounts } from "./hint-counts.ts";
import type { Trees } from "./merkle-trees.ts";

export interface StoreContext {
  readonly engine: Engine;
  readonly partitions: number;
  readonly trees: Trees;
  readonly census: Census;
  readonly floors: Floors;
  readonly hints: HintCounts;
  readonly incarnations: Incarnations;
  decode(record: Uint8Array): Versions;
}
