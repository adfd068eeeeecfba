/** The process that runs one phase of a scenario on one engine. */
import { serveCalls } from "../lib/child-calls.ts";
import { cold } from "./scenarios/cold.ts";
import { capacityLoad, capacityRead, large } from "./scenarios/large.ts";
import { loop } from "./scenarios/loop.ts";
import { mixed } from "./scenarios/mixed.ts";
import { openClean, openKilled, replayLog, writeAll, writeLog } from "./scenarios/recovery.ts";

export type Phases = typeof phases;

const phases = {
  loop,
  cold,
  writeLog,
  replayLog,
  writeAll,
  openClean,
  openKilled,
  large,
  mixed,
  capacityLoad,
  capacityRead,
};

serveCalls(phases);
