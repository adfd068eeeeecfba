/** Disk faults: no space, I/O errors, slow syncs, rollback, swapped disks and corruption. */

import type { NodeId } from "../../../src/core/base/ids.ts";
import type { Random } from "../../../src/core/base/random.ts";
import type { MemoryDisk } from "../../support/memory-disk/disk.ts";
import type { Image } from "../host.ts";
import type { Operator } from "../operator.ts";
import { type Kind, pick } from "../trouble.ts";
import type { World } from "../world.ts";

const blockBytes = 4096;
/** Maximum number of disk operations between injecting an error and its occurrence. */
const stepsMax = 30;
const slownessMax = 100;
const bitsMax = 8;

/** Fills a disk, so that its writes fail. */
export function fullDisks(liveMin: number): Kind {
  return {
    name: "disk-full",
    everyMs: 6_000,
    strike: (world, random) => {
      const node = pick(world.live, random);
      if (node === undefined || world.live.length <= liveMin) return "";
      world.setCapacity(node, 1);
      return `the disk of node ${node} is full`;
    },
  };
}

/** Fails a write, sync or read, once or permanently. */
export function failingDisks(liveMin: number): Kind {
  return {
    name: "disk-error",
    everyMs: 6_000,
    strike: (world, random) => {
      const node = pick(world.live, random);
      const fault = random.below(2) === 0 ? "EIO" : "EIO-sticky";
      const [isRead, steps] = [random.below(3) === 0, 1 + random.below(stepsMax)];
      if (node === undefined || world.live.length <= liveMin) return "";
      const disk = world.diskOf(node);
      if (isRead) disk.failReadAt(disk.reads + steps, "EIO");
      else disk.failAt(disk.operations + steps, fault);
      const what = isRead
        ? `read ${steps} fails with EIO`
        : `operation ${steps} fails with ${fault}`;
      return `${what} on the disk of node ${node}`;
    },
  };
}

export const slowDisks: Kind = {
  name: "disk-slow",
  everyMs: 5_000,
  strike: (world, random) => {
    const [node, isSlow] = [pick(world.live, random), random.below(2) === 0];
    const factor = 2 + random.below(slownessMax);
    for (const id of world.ids) world.setDiskPace(id, 1);
    if (node === undefined || !isSlow) return "";
    world.setDiskPace(node, factor);
    return `the disk of node ${node} is ${factor} times as slow`;
  },
};

/** Restores a data directory from a copy that is a few seconds old. */
export function oldDisks(operator: Operator): Kind {
  let copy: { readonly node: NodeId; readonly image: Image } | undefined;
  return {
    name: "disk-old",
    everyMs: 4_000,
    strike: async (world, random) => {
      const node = pick(world.startable, random);
      if (copy === undefined) {
        if (node !== undefined) copy = { node, image: world.imageOf(node) };
        return "";
      }
      const { image, node: old } = copy;
      // Rollback detection compares incarnations, so the copy must predate the latest start.
      const isOlder = world.startable.includes(old) && world.imageOf(old).started > image.started;
      if (!isOlder || !operator.atlas.mayDestroy(world, old)) return "";
      operator.atlas.destroyed();
      copy = undefined;
      world.restore(old, image);
      return `node ${old} is rolled back: ${await operator.start(world, old)}`;
    },
  };
}

/** Checks that a node refuses to start on another node's disk, then restarts it on its own. */
export function foreignDisks(operator: Operator): Kind {
  return {
    name: "disk-foreign",
    everyMs: 8_000,
    strike: async (world, random) => {
      const [node, other] = [pick(world.startable, random), pick(world.ids, random)];
      if (node === undefined || other === undefined || node === other) return "";
      if (await world.startsWith(node, world.imageOf(other))) {
        throw new Error(`node ${node} starts with the disk of node ${other}`);
      }
      return `node ${node} refuses the disk of ${other}: ${await operator.start(world, node)}`;
    },
  };
}

/** Flips bits, or overwrites a block with another block of the disk. */
export function rot(operator: Operator, how: "rot" | "misdirected"): Kind {
  return {
    name: how === "rot" ? "disk-rot" : "disk-misdirected",
    everyMs: 8_000,
    strike: (world, random) => {
      const node = pick(world.ids, random);
      if (node === undefined || !operator.atlas.mayDestroy(world, node)) return "";
      const what = spoil(world, node, random, how);
      if (what === "") return "";
      operator.atlas.destroyed();
      operator.atlas.damaged.add(node);
      world.watch.lost(node);
      return `${what} on the disk of node ${node}`;
    },
  };
}

function spoil(world: World, node: NodeId, random: Random, how: "rot" | "misdirected"): string {
  const disk = world.diskOf(node);
  const files = disk.files().filter((path) => disk.bytesOf(path).length > 0);
  const path = files[random.below(1 << 20) % files.length];
  if (path === undefined) return "";
  if (how === "rot") return turnBits(disk, path, random);
  const source = files[random.below(1 << 20) % files.length] ?? path;
  return misdirect(disk, { path, source }, random);
}

function turnBits(disk: MemoryDisk, path: string, random: Random): string {
  const bytes = disk.bytesOf(path);
  const bits = 1 + random.below(bitsMax);
  for (let bit = 0; bit < bits; bit++) {
    const at = random.below(bytes.length);
    bytes[at] = (bytes[at] ?? 0) ^ (1 << random.below(8));
  }
  disk.replace(path, bytes);
  return `${bits} bits of ${path} are flipped`;
}

function misdirect(
  disk: MemoryDisk,
  { path, source }: { readonly path: string; readonly source: string },
  random: Random,
): string {
  const bytes = disk.bytesOf(path);
  const from = disk.bytesOf(source);
  const at = blockBytes * random.below(Math.ceil(bytes.length / blockBytes));
  const start = blockBytes * random.below(Math.ceil(from.length / blockBytes));
  const block = from.subarray(start, start + Math.min(blockBytes, bytes.length - at));
  bytes.set(block, at);
  disk.replace(path, bytes);
  return `the block at ${start} of ${source} overwrites offset ${at} of ${path}`;
}
