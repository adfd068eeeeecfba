/** The process that runs one phase of a scenario on one engine. */
import { childTask, serveCalls } from "../lib/child-calls.ts";
import type { Metric } from "../lib/scenario.ts";
import { cold } from "./scenarios/cold.ts";
import type { ScenarioInput } from "./scenarios/input.ts";
import { capacityLoad, capacityRead, large } from "./scenarios/large.ts";
import { loop } from "./scenarios/loop.ts";
import { mixed } from "./scenarios/mixed.ts";
import { openClean, openKilled, replayLog, writeAll, writeLog } from "./scenarios/recovery.ts";

export type PhaseName = keyof typeof phases;
export type ScenarioCalls = typeof calls;

/** A phase that is a generator takes several turns, and yields at the end of each. */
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

const { phase, input } = childTask<{ phase: PhaseName; input: ScenarioInput }>();

async function* runPhase(): AsyncGenerator<void, Metric[]> {
  const running = phases[phase](input);
  return running instanceof Promise ? await running : yield* running;
}

const turns = runPhase();
const calls = { nextTurn: () => turns.next() };

serveCalls(calls);
