/** Network faults: partitions, flapping links, loss bursts, slow receivers and replayed frames. */
import type { NodeId } from "../../../src/core/base/ids.ts";
import type { Random } from "../../../src/core/base/random.ts";
import type { SimCluster } from "../cluster.ts";
import { lossyNetwork } from "../network.ts";
import { pickNode, type SimFaultKind } from "./schedule.ts";

const flapMsMin = 50;
const flapMsMax = 500;

/** Splits the nodes into two groups, in one or both directions, or heals the previous split. */
export const networkPartitions: SimFaultKind = {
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
export const bridgedPartitions: SimFaultKind = {
  name: "bridge",
  everyMs: 7_000,
  strike: (world, random) => {
    const bridge = pickNode(world.ids, random);
    const others = world.ids.filter((id) => id !== bridge);
    const left = others.filter(() => random.below(2) === 0);
    const onlyHeals = random.below(2) === 0;
    world.network.heal("bridge");
    if (bridge === undefined || onlyHeals) return "";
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
export const flappingLinks: SimFaultKind = {
  name: "flap",
  everyMs: 4_000,
  strike: (world, random) => {
    const [from, to] = [pickNode(world.ids, random), pickNode(world.ids, random)];
    const times = 5 + random.below(16);
    if (from === undefined || to === undefined || from === to) return "";
    const tag = `flap ${from} ${to}`;
    let afterMs = 0;
    for (let turn = 0; turn < times; turn++) {
      world.timeline.after(afterMs, () => {
        if (turn % 2 === 0 && turn < times - 1) world.network.cut(from, to, tag);
        else world.network.heal(tag);
      });
      afterMs += flapMsMin + random.below(flapMsMax - flapMsMin);
    }
    return `the link from ${from} to ${to} flaps ${times} times`;
  },
};

/** Isolates some nodes one by one, then reconnects them in a different order. */
export const staggeredIsolations: SimFaultKind = {
  name: "swizzle",
  everyMs: 12_000,
  strike: (world, random) => {
    const chosen = world.ids.filter(() => random.below(2) === 0);
    for (const id of chosen) {
      const [fromMs, toMs] = [random.below(2_000), 2_000 + random.below(3_000)];
      const tag = `swizzle ${id}`;
      world.timeline.after(fromMs, () => isolate(world, id, tag));
      world.timeline.after(toMs, () => world.network.heal(tag));
    }
    return chosen.length === 0 ? "" : `${chosen.join(" ")} are cut off one after the other`;
  },
};

function isolate(world: SimCluster, id: NodeId, tag: string): void {
  for (const other of world.ids) {
    world.network.cut(id, other, tag);
    world.network.cut(other, id, tag);
  }
}

/** Causes up to 3.5 s of heavy loss, delay, duplication and reordering. */
export const lossBursts: SimFaultKind = {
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
    if (before !== lossyNetwork) return "";
    world.network.weather = weather;
    world.timeline.after(ms, () => {
      if (world.network.weather === weather) world.network.weather = before;
    });
    return `the network degrades for ${ms} ms: ${JSON.stringify(weather)}`;
  },
};

/** Limits the inbound bandwidth of one node. */
export const slowReceivers: SimFaultKind = {
  name: "slow-receiver",
  everyMs: 6_000,
  strike: (world, random) => {
    const [node, isSlow] = [pickNode(world.live, random), random.below(2) === 0];
    const bytesPerMs = 1 + random.below(64);
    for (const id of world.ids) world.network.throttle(id);
    if (node === undefined || !isSlow) return "";
    world.network.throttle(node, bytesPerMs);
    return `node ${node} receives at most ${bytesPerMs} bytes/ms`;
  },
};

/** Redelivers frames that a node sent before it crashed. */
export const frameReplays: SimFaultKind = {
  name: "replay",
  everyMs: 4_000,
  strike: (world: SimCluster, random: Random) => {
    const node = pickNode(world.ids, random);
    if (node === undefined) return "";
    const frames = world.network.replay(node, random);
    return frames === 0 ? "" : `${frames} old frames of node ${node} are replayed`;
  },
};
