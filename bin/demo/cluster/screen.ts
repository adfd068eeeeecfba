/**
 * The demo's live dashboard: a ring diagram and request counters. It is drawn below the step
 * results, and only on a terminal.
 */
import type { RingState, Status } from "../../../src/index.ts";
import type { Output } from "../../lib/output.ts";
import { bar } from "../../lib/progress.ts";
import { markOf, ringPicture } from "../../lib/ring-picture.ts";
import { count } from "../../lib/units.ts";
import type { Tally } from "./load.ts";

export interface Scene {
  act: string;
  /** Progress of the phase from 0 to 1, or undefined if its length is unknown. */
  share: (() => number) | undefined;
  /** Counters of the current phase. */
  tally: Tally;
  earlier: { readonly writes: number; readonly reads: number };
  ring: RingState | undefined;
  status: Status | undefined;
}

const redrawMs = 100;
const barWidth = 24;

export function showScene(output: Output, scene: Scene): { stop(): void } {
  if (!output.canRedraw || output.json) return { stop: () => {} };
  const timer = setInterval(() => output.draw(pictureOf(scene)), redrawMs);
  return {
    stop: () => {
      clearInterval(timer);
      output.draw([]);
    },
  };
}

export function pictureOf(scene: Scene): readonly string[] {
  const { ring, status } = scene;
  const isDown = (id: number): boolean => {
    return status?.nodes.find((node) => node.id === id)?.live === false;
  };
  const left = ring === undefined ? [] : ringPicture(ring, { isDown, paint });
  const right = panelOf(scene);
  const rows = Math.max(left.length, right.length);
  return Array.from({ length: rows }, (_, i) => `${left[i] ?? ""}   ${right[i] ?? ""}`);
}

function panelOf({ act, share, tally, earlier, ring, status }: Scene): readonly string[] {
  const { writes, reads, errors, wrong } = tally;
  const nodes = (status?.nodes ?? []).map((node) => {
    const place = ring?.members.findIndex(({ id }) => id === node.id) ?? 0;
    const state = node.live ? "up  " : "DOWN";
    const hints = node.hints === 0 ? "" : `  ${count(node.hints)} hints pending`;
    return `  ${paint(place, markOf(place))}  ${node.address.padEnd(16)} ${state}${hints}`;
  });
  const agree = status?.rootsAgree === true ? "replicas agree" : "replicas differ";
  return [
    act,
    share === undefined ? "" : bar(share(), barWidth),
    ...nodes,
    "",
    `  writes ${count(earlier.writes + writes).padStart(9)}    errors ${count(errors)}`,
    `  reads  ${count(earlier.reads + reads).padStart(9)}    wrong  ${count(wrong)}`,
    `  hints  ${count(status?.hintsPending ?? 0).padStart(9)}    ${agree}`,
  ];
}

function paint(place: number, mark: string): string {
  if (process.env["NO_COLOR"]) return mark;
  return `\u001b[${colors[place % colors.length]}m${mark}\u001b[0m`;
}

/** ANSI cyan, yellow, magenta, green, blue and red, ordered for contrast between neighbours. */
const colors = [36, 33, 35, 32, 34, 31];
