/** Child process that runs one scenario phase on one engine and sends its metrics to the parent. */

import { runChildTask, sendToParent } from "../lib/child-process.ts";
import { loadHistograms } from "../lib/latency.ts";
import type { BenchMetric, ScenarioInput, ScenarioPhase } from "../lib/scenario.ts";
import { cold } from "./scenarios/cold.ts";
import { growthLarge, growthSmall } from "./scenarios/growth.ts";
import { capacityLoad, capacityRead, large } from "./scenarios/large.ts";
import { loop } from "./scenarios/loop.ts";
import { memory } from "./scenarios/memory.ts";
import { mixed } from "./scenarios/mixed.ts";
import { paced } from "./scenarios/paced.ts";
import { openClean, openKilled, replayLog, writeAll, writeLog } from "./scenarios/recovery.ts";

const phases: Readonly<Record<string, ScenarioPhase>> = {
  growthSmall,
  growthLarge,
  loop,
  memory,
  paced,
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
/** Phases that end with SIGKILL to simulate a crash. */
const crashingPhases = ["writeLog", "openClean"];

runChildTask(async (request: ScenarioInput) => {
  const phase = phases[request.scene];
  if (phase === undefined) throw new Error(`unknown scenario ${request.scene}`);
  await loadHistograms();
  await sendToParent<readonly BenchMetric[]>(await phase(request));
  if (crashingPhases.includes(request.scene)) process.kill(process.pid, "SIGKILL");
});
