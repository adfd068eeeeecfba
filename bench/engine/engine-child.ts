/**
 * The process that runs the workloads of `bench engine` on one database. Each engine gets its own
 * process, so that engines share no heap, JIT state or page faults.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { childTask, serveCalls } from "../lib/child-calls.ts";
import { ValuePool } from "../lib/keys.ts";
import type { Dataset, RowLoad } from "../lib/measurement.ts";
import { getWorkload } from "../lib/workloads.ts";
import { firstReadPauseMs, loadAndQuiesce, writeDataset } from "./load.ts";
import { measureWorkload } from "./row-runner.ts";
import type { BenchTarget } from "./target.ts";
import { type EngineChoice, openTarget } from "./targets/choice.ts";

export interface EngineTask extends Dataset {
  readonly engine: EngineChoice;
  readonly round: number;
  readonly directory: string;
  /** The names of all workloads that will run. */
  readonly workloads: readonly string[];
  readonly secondsMax: number;
  /** If set, workloads start this long after the load, even if compactions are still running. */
  readonly pauseSeconds: number | undefined;
}

export type EngineCalls = typeof calls;

const task = childTask<EngineTask>();
const { engine, n, directory, secondsMax, pauseSeconds } = task;
const values = new ValuePool(task.valueBytes);
const isNoop = engine.kind === "no-op";
let target: BenchTarget;

const calls = {
  /** Opens the database, and loads it unless the workload is a fill. */
  async open() {
    const workloads = task.workloads.map(getWorkload);
    const durable = workloads.some(({ durability }) => durability === "power cut");
    target = await openTarget(engine, { directory, durable });
    if (workloads.some(({ plan }) => plan === "fill")) return;
    if (pauseSeconds === undefined) {
      const readsCold = workloads.some(({ warmsUp }) => !warmsUp);
      await loadAndQuiesce({ target, n, values }, readsCold ? firstReadPauseMs(n) : undefined);
    } else {
      await writeDataset({ target, n, values });
      if (!isNoop) await sleep(1000 * pauseSeconds);
    }
  },

  measure({ workload, callers }: RowLoad) {
    return measureWorkload({
      target,
      workload: getWorkload(workload),
      callers,
      n,
      values,
      directory,
      secondsMax,
      seed: 7 * task.round + callers,
      skipVerification: isNoop,
    });
  },
};

serveCalls(calls);
