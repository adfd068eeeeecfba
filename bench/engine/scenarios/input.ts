/** What each phase of a scenario receives. */
import type { Dataset } from "../../lib/measurement.ts";
import type { ShapeName } from "../../lib/shapes.ts";
import type { EngineChoice } from "../targets/choice.ts";

export interface ScenarioDataset extends Dataset {
  /** Set for `large`, `mixed` and `capacity`. The other scenarios use the keys of db_bench. */
  readonly shape?: ShapeName;
}

export interface ScenarioInput extends ScenarioDataset {
  readonly engine: EngineChoice;
  /** Duration of each measurement. */
  readonly seconds: number;
  /** Time between the load and the first read of `large`. */
  readonly pauseSeconds: number;
  /** An empty directory, or the database that the previous phase left. */
  readonly directory: string;
}
