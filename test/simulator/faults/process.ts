/** Process faults: power cuts, pauses and clock errors. */
import type { Operator } from "../operator.ts";
import { type Kind, pick } from "../trouble.ts";

/** Fractions of unsynced data that may survive a power cut. */
const survivals = [0, 0.5, 0.9, 1] as const;
const aheadMsMax = 20_000;
const leapMsMax = 600_000;
const driftMax = 500;

/** Cuts the power of a live node or restarts a crashed one, with equal probability. */
export function crashes(operator: Operator, liveMin: number): Kind {
  return {
    name: "crash",
    everyMs: 2_000,
    strike: async (world, random) => {
      const isStart = random.below(2) === 0;
      const [down, live] = [pick(world.startable, random), pick(world.live, random)];
      const survival = survivals[random.below(survivals.length)] ?? 0;
      if (isStart && down !== undefined) return operator.start(world, down);
      if (isStart || live === undefined || world.live.length <= liveMin) return "";
      world.crash(live, survival);
      return `node ${live} loses power; ${survival} of its unsynced data survives`;
    },
  };
}

/** Cuts the power of all nodes at once and discards all unsynced data. */
export function blackouts(operator: Operator): Kind {
  return {
    name: "blackout",
    everyMs: 5_000,
    strike: async (world) => {
      for (const id of world.live) world.crash(id, 0);
      await world.run(100);
      for (const id of world.startable) await operator.start(world, id);
      return "all nodes lose power";
    },
  };
}

/** Pauses a process as SIGSTOP does, typically for longer than any timeout. */
export const freezes: Kind = {
  name: "freeze",
  everyMs: 5_000,
  strike: (world, random) => {
    const [node, stands] = [pick(world.live, random), random.below(2) === 0];
    for (const id of world.ids) world.thaw(id);
    if (node === undefined || !stands) return "";
    world.freeze(node);
    return `node ${node} freezes`;
  },
};

/** Offsets the clock of a node that is down. */
export const clockOffsets: Kind = {
  name: "clock-offset",
  everyMs: 6_000,
  strike: (world, random) => {
    const node = pick(world.startable, random);
    const aheadMs = random.below(2 * aheadMsMax) - aheadMsMax;
    if (node === undefined) return "";
    world.clockOf(node).set(aheadMs);
    return `the clock of stopped node ${node} is set ${aheadMs} ms ahead`;
  },
};

/** Steps the wall clock of a running node forward or backward. */
export const clockLeaps: Kind = {
  name: "clock-leap",
  everyMs: 8_000,
  strike: (world, random) => {
    const node = pick(world.live, random);
    const byMs = random.below(2 * leapMsMax) - leapMsMax;
    if (node === undefined) return "";
    world.clockOf(node).leap(byMs);
    return `the clock of node ${node} jumps by ${byMs} ms`;
  },
};

export const clockDrifts: Kind = {
  name: "clock-drift",
  everyMs: 6_000,
  strike: (world, random) => {
    const node = pick(world.live, random);
    const partsPerMillion = random.below(2 * driftMax) - driftMax;
    if (node === undefined) return "";
    world.clockOf(node).drift(partsPerMillion);
    return `the clock of node ${node} drifts by ${partsPerMillion} ppm`;
  },
};
