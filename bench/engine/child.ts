/**
 * Child process that runs a list of workloads on one engine and sends each result to the parent.
 * Each engine gets its own process, so that engines share no heap, JIT state or page faults.
 */

import { setTimeout as sleep } from "node:timers/promises";
import { runChildTask, sendToParent } from "../lib/child-process.ts";
import { ValuePool } from "../lib/keys.ts";
import { loadHistograms } from "../lib/latency.ts";
import { getWorkload } from "../lib/workloads.ts";
import { firstReadPauseMs, loadAndQuiesce, writeDataset } from "./load.ts";
import type { EnginePlan, RowResult } from "./plan.ts";
import { measureWorkload } from "./row-runner.ts";
import { getTarget } from "./targets/all.ts";

runChildTask(async (plan: EnginePlan) => {
  await loadHistograms();
  const { engine, n, valueBytes, secondsMax, pauseSeconds, round, directory } = plan;
  const chosen = plan.rows.map(({ workload, callers }) => ({
    ...getWorkload(workload),
    callers,
  }));
  const durable = chosen.some(({ durability }) => durability === "power cut");
  const values = new ValuePool(valueBytes);
  const target = await getTarget(engine).open({ directory, durable });
  const pauseMs = chosen.some(({ warmsUp }) => !warmsUp) ? firstReadPauseMs(n) : undefined;
  if (plan.kind !== "fill" && pauseSeconds !== undefined) {
    await writeDataset({ target, n, values });
    if (engine !== "(driver)") await sleep(1000 * pauseSeconds);
  } else if (plan.kind !== "fill") {
    await loadAndQuiesce({ target, n, values }, pauseMs);
  }
  for (const { callers, ...workload } of chosen) {
    const key = { workload: workload.name, callers, n, valueBytes };
    const settings = { workload: { ...workload, callers: [callers] }, callers, n, values };
    const context = { target, directory, secondsMax, seed: 7 * round + callers };
    try {
      const measurement = await measureWorkload({
        ...settings,
        ...context,
        skipVerification: engine === "(driver)",
      });
      await sendToParent<RowResult>({ kind: "row", engine, ...key, measurement });
    } catch (error) {
      const failure = error instanceof Error ? error.message : String(error);
      await sendToParent<RowResult>({
        kind: "row",
        engine,
        ...key,
        measurement: undefined,
        failure,
      });
    }
  }
  await target.close();
});
