/** Process faults: power cuts, pauses and clock errors. */
import type { Operator } from "../operator.ts";
import { pickNode, type SimFaultKind } from "./schedule.ts";

/** Fractions of unsynced data that may survive a power cut. */
const survivalRates = [0, 0.5, 0.9, 1] as const;
const offsetMsMax = 20_000;
const jumpMsMax = 600_000;
const driftPpmMax = 500;

/** Cuts the power of a live node or restarts a crashed one, with equal probability. */
export function crashes(operator: Operator, liveMin: number): SimFaultKind {
  return {
    name: "crash",
    everyMs: 2_000,
    strike: async (world, random) => {
      const isStart = random.below(2) === 0;
      const [down, live] = [pickNode(world.stopped, random), pickNode(world.live, random)];
      const survival = survivalRates[random.below(survivalRates.length)] ?? 0;
      if (isStart && down !== undefined) return operator.start(world, down);
      if (isStart || live === undefined || world.live.length <= liveMin) return "";
      world.crash(live, survival);
      return `node ${live} loses power; ${survival} of its unsynced data survives`;
    },
  };
}

/** Cuts the power of all nodes at once and discards all unsynced data. */
export function blackouts(operator: Operator): SimFaultKind {
  return {
    name: "blackout",
    everyMs: 5_000,
    strike: async (world) => {
      for (const id of world.live) world.crash(id, 0);
      await world.run(100);
      for (const id of world.stopped) await operator.start(world, id);
      return "all nodes lose power";
    },
  };
}

/** Pauses a process as SIGSTOP does, typically for longer than any timeout. */
export const freezes: SimFaultKind = {
  name: "freeze",
  everyMs: 5_000,
  strike: (world, random) => {
    const [node, shouldFreeze] = [pickNode(world.live, random), random.below(2) === 0];
    for (const id of world.ids) world.thaw(id);
    if (node === undefined || !shouldFreeze) return "";
    world.freeze(node);
    return `node ${node} freezes`;
  },
};

/** Offsets the clock of a node that is down. */
export const clockOffsets: SimFaultKind = {
  name: "clock-offset",
  everyMs: 6_000,
  strike: (world, random) => {
    const node = pickNode(world.stopped, random);
    const aheadMs = random.below(2 * offsetMsMax) - offsetMsMax;
    if (node === undefined) return "";
    world.clockOf(node).setOffset(aheadMs);
    return `the clock of stopped node ${node} is set ${aheadMs} ms ahead`;
  },
};

/** Steps the wall clock of a running node forward or backward. */
export const clockJumps: SimFaultKind = {
  name: "clock-leap",
  everyMs: 8_000,
  strike: (world, random) => {
    const node = pickNode(world.live, random);
    const byMs = random.below(2 * jumpMsMax) - jumpMsMax;
    if (node === undefined) return "";
    world.clockOf(node).jump(byMs);
    return `the clock of node ${node} jumps by ${byMs} ms`;
  },
};

export const clockDrifts: SimFaultKind = {
  name: "clock-drift",
  everyMs: 6_000,
  strike: (world, random) => {
    const node = pickNode(world.live, random);
    const partsPerMillion = random.below(2 * driftPpmMax) - driftPpmMax;
    if (node === undefined) return "";
    world.clockOf(node).drift(partsPerMillion);
    return `the clock of node ${node} drifts by ${partsPerMillion} ppm`;
  },
};
