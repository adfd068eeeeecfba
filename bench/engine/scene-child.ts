/** Child process that runs one scenario phase on one engine and sends its metrics to the parent. */

import { send, serve } from "../lib/child-process.ts";
import { loadHistograms } from "../lib/latency.ts";
import type { Fact, Scene, SceneRequest } from "../lib/scenario.ts";
import { cold } from "./scenarios/cold.ts";
import { growthLarge, growthSmall } from "./scenarios/growth.ts";
import { loop } from "./scenarios/loop.ts";
import { memory } from "./scenarios/memory.ts";
import { paced } from "./scenarios/paced.ts";
import { openClean, openKilled, replayLog, writeAll, writeLog } from "./scenarios/recovery.ts";

const scenes: Readonly<Record<string, Scene>> = {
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
};
/** Phases that end with SIGKILL to simulate a crash. */
const killed = ["writeLog", "openClean"];

serve(async (request: SceneRequest) => {
  const scene = scenes[request.scene];
  if (scene === undefined) throw new Error(`unknown scenario ${request.scene}`);
  await loadHistograms();
  await send<readonly Fact[]>(await scene(request));
  if (killed.includes(request.scene)) process.kill(process.pid, "SIGKILL");
});
