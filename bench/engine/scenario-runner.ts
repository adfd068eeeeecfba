/** Runs an engine scenario in child processes, with engines interleaved. */

import { askChild } from "../lib/child-process.ts";
import { withScratch } from "../lib/cleanup.ts";
import type { Progress } from "../lib/output.ts";
import type { Fact, SceneResult } from "../lib/scenario.ts";
import { driver, ours } from "../report/table.ts";
import { loadSeconds, type Shape } from "./estimate.ts";
import { keptFacts } from "./scenarios/growth.ts";

export const sceneNames = ["growth", "loop", "paced", "memory", "recovery", "cold"] as const;
export type SceneName = (typeof sceneNames)[number];

export interface StageRequest {
  readonly scene: SceneName;
  /** Ignored by `recovery` and `cold`, which depend on Everwrite's own interfaces. */
  readonly engines: readonly string[];
  readonly n: number;
  readonly valueBytes: number;
  readonly rounds: number;
  readonly directory: string;
  readonly progress: Progress;
}

const minutesMax = 60;
const alone: readonly SceneName[] = ["recovery", "cold"];

export async function playScene(request: StageRequest): Promise<SceneResult> {
  const { scene, n, valueBytes, rounds, progress } = request;
  const engines = enginesOf(scene, request.engines);
  const facts: Fact[] = [];
  const failures: string[] = [];
  for (let round = 1; round <= rounds; round++) {
    for (const engine of engines) {
      progress.begin(`${scene}, round ${round} of ${rounds}: ${engine}`);
      try {
        facts.push(...(await playOnce(request, engine)));
      } catch (error) {
        failures.push(`${engine}: ${error instanceof Error ? error.message : String(error)}`);
      }
      progress.end(onceSeconds(scene, request));
    }
  }
  return { scene, n, valueBytes, facts, failures };
}

export function sceneSeconds(
  scene: SceneName,
  request: Shape & { readonly engines: readonly string[]; readonly rounds: number },
): number {
  const times = enginesOf(scene, request.engines).length * request.rounds;
  return times * onceSeconds(scene, request);
}

function enginesOf(scene: SceneName, engines: readonly string[]): readonly string[] {
  if (alone.includes(scene)) return [ours];
  return engines.filter((name) => name !== driver || scene === "paced");
}

function onceSeconds(scene: SceneName, { n, valueBytes }: Shape): number {
  const load = 2 + loadSeconds({ n, valueBytes });
  const awaitedReads = 100_000;
  switch (scene) {
    case "growth":
      return 1.1 * load + (20 * (n / 10)) / awaitedReads;
    case "loop":
      return 1.5 * load;
    case "paced":
      return Math.min(300, n / 50_000) + 1;
    case "memory":
      return load + Math.min(n, 3_000_000) / awaitedReads;
    case "recovery":
      return load + 5;
    case "cold":
      return load + 6;
    default:
      return unreachable(scene);
  }
}

function unreachable(scene: never): never {
  throw new Error(`unknown scenario ${String(scene)}`);
}

async function playOnce(request: StageRequest, engine: string): Promise<Fact[]> {
  const { scene, n, valueBytes } = request;
  const play = (part: string, directory: string): Promise<Fact[]> => {
    const argument = JSON.stringify({ scene: part, engine, n, valueBytes, directory });
    return askChild<Fact[]>({ script: "scene-child", argument, minutesMax, mayDie: true });
  };
  const inScratch = (use: (ask: (part: string) => Promise<Fact[]>) => Promise<Fact[]>) =>
    withScratch(request.directory, (directory) => use((part) => play(part, directory)));
  if (scene === "growth") {
    const few = await inScratch((ask) => ask("growthSmall"));
    return keptFacts(few, await inScratch((ask) => ask("growthLarge")));
  }
  if (scene !== "recovery") return inScratch((ask) => ask(scene));
  const replayed = await inScratch(async (ask) => {
    await ask("writeLog");
    return ask("replayLog");
  });
  const opened = await inScratch(async (ask) => {
    await ask("writeAll");
    return [...(await ask("openClean")), ...(await ask("openKilled"))];
  });
  return [...replayed, ...opened];
}
