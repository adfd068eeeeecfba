/** Network faults: partitions, flapping links, loss bursts, slow receivers and replayed frames. */
import type { NodeId } from "../../../src/core/base/ids.ts";
import type { Random } from "../../../src/core/base/random.ts";
import { rough } from "../network.ts";
import { type Kind, pick } from "../trouble.ts";
import type { World } from "../world.ts";

const flapMsMin = 50;
const flapMsMax = 500;

/** Splits the nodes into two groups, in one or both directions, or heals the previous split. */
export const cuts: Kind = {
  name: "cut",
  everyMs: 2_500,
  strike: (world, random) => {
    const shape = random.below(4);
    const sideOf = new Map<NodeId, number>(world.ids.map((id) => [id, random.below(2)]));
    const [left, right] = [0, 1].map((side) => world.ids.filter((id) => sideOf.get(id) === side));
    world.network.heal("");
    if (shape === 0 || left === undefined || right === undefined)
      return "the network partition heals";
    if (shape === 1) {
      for (const from of left) for (const to of right) world.network.cut(from, to);
      return `links from ${left.join(" ")} to ${right.join(" ")} are cut`;
    }
    world.network.partition(left, right);
    return `${left.join(" ")} are partitioned from ${right.join(" ")}`;
  },
};

/** Splits the nodes into two groups, with one node that stays connected to both. */
export const bridges: Kind = {
  name: "bridge",
  everyMs: 7_000,
  strike: (world, random) => {
    const bridge = pick(world.ids, random);
    const others = world.ids.filter((id) => id !== bridge);
    const left = others.filter(() => random.below(2) === 0);
    const isWhole = random.below(2) === 0;
    world.network.heal("bridge");
    if (bridge === undefined || isWhole) return "";
    const right = others.filter((id) => !left.includes(id));
    for (const one of left) {
      for (const other of right) {
        world.network.cut(one, other, "bridge");
        world.network.cut(other, one, "bridge");
      }
    }
    return `${left.join(" ")} are partitioned from ${right.join(" ")}; ${bridge} reaches both`;
  },
};

/** Repeatedly cuts and restores one direction of a link. */
export const flaps: Kind = {
  name: "flap",
  everyMs: 4_000,
  strike: (world, random) => {
    const [from, to] = [pick(world.ids, random), pick(world.ids, random)];
    const times = 5 + random.below(16);
    if (from === undefined || to === undefined || from === to) return "";
    const by = `flap ${from} ${to}`;
    let afterMs = 0;
    for (let turn = 0; turn < times; turn++) {
      world.timeline.after(afterMs, () => {
        if (turn % 2 === 0 && turn < times - 1) world.network.cut(from, to, by);
        else world.network.heal(by);
      });
      afterMs += flapMsMin + random.below(flapMsMax - flapMsMin);
    }
    return `the link from ${from} to ${to} flaps ${times} times`;
  },
};

/** Isolates some nodes one by one, then reconnects them in a different order. */
export const swizzles: Kind = {
  name: "swizzle",
  everyMs: 12_000,
  strike: (world, random) => {
    const chosen = world.ids.filter(() => random.below(2) === 0);
    for (const id of chosen) {
      const [fromMs, toMs] = [random.below(2_000), 2_000 + random.below(3_000)];
      const by = `swizzle ${id}`;
      world.timeline.after(fromMs, () => isolate(world, id, by));
      world.timeline.after(toMs, () => world.network.heal(by));
    }
    return chosen.length === 0 ? "" : `${chosen.join(" ")} are cut off one after the other`;
  },
};

function isolate(world: World, id: NodeId, by: string): void {
  for (const other of world.ids) {
    world.network.cut(id, other, by);
    world.network.cut(other, id, by);
  }
}

/** Causes up to 3.5 s of heavy loss, delay, duplication and reordering. */
export const storms: Kind = {
  name: "storm",
  everyMs: 8_000,
  strike: (world, random) => {
    const before = world.network.weather;
    const weather = {
      delayMsMin: 1,
      delayMsMax: 100 + random.below(3_000),
      loss: random.below(30) / 100,
      repeat: random.below(50) / 100,
      echo: random.below(5) / 100,
    };
    const ms = 500 + random.below(3_000);
    if (before !== rough) return "";
    world.network.weather = weather;
    world.timeline.after(ms, () => {
      if (world.network.weather === weather) world.network.weather = before;
    });
    return `the network degrades for ${ms} ms: ${JSON.stringify(weather)}`;
  },
};

/** Limits the inbound bandwidth of one node. */
export const slowReceivers: Kind = {
  name: "slow-receiver",
  everyMs: 6_000,
  strike: (world, random) => {
    const [node, isSlow] = [pick(world.live, random), random.below(2) === 0];
    const bytesPerMs = 1 + random.below(64);
    for (const id of world.ids) world.network.slow(id);
    if (node === undefined || !isSlow) return "";
    world.network.slow(node, bytesPerMs);
    return `node ${node} receives at most ${bytesPerMs} bytes/ms`;
  },
};

/** Redelivers frames that a node sent before it crashed. */
export const replays: Kind = {
  name: "replay",
  everyMs: 4_000,
  strike: (world: World, random: Random) => {
    const node = pick(world.ids, random);
    if (node === undefined) return "";
    const frames = world.network.replay(node, random);
    return frames === 0 ? "" : `${frames} old frames of node ${node} are replayed`;
  },
};
