/**
 * What must be true of a database after a crash: it opens, and shows exactly what some number of
 * units led to, no fewer than were promised.
 *
 * What a disk shows follows from its bytes: no clock, chance or thread has a say in it. Crashes at
 * different moments often leave equal disks, since a write that did not get through changes
 * nothing. So of equal disks one is opened, and each is judged by what was promised at its moment.
 */

import { checksum, loadHash } from "../../native-free-engine/base/hash.ts";
import { isEngineError } from "../../native-free-engine/errors.ts";
import type { LevelLimits } from "../../native-free-engine/options.ts";
import { countState } from "./crash-states.ts";
import type { History, Mark } from "./history.ts";
import type { MemoryDisk } from "./memory-disk/disk.ts";
import {
  type Checkpoint,
  contentsIn,
  type Driver,
  openEngine,
  type Setup,
} from "./script-driver.ts";

export interface Bounds {
  readonly from: number;
  readonly to: number;
}

/** What is done with a disk besides opening it, reading everything and closing it. */
interface Further {
  /** Writes before it is closed. */
  readonly writes?: boolean;
  /** Opens and reads the checkpoint there, too. */
  readonly copyAt?: string | undefined;
}

/** All contents, and those of the checkpoint: absent, or an error where it is no database. */
interface Shown {
  readonly contents: string;
  readonly copy: string | Error | undefined;
}

/** By setup, then by what is done and the disk's bytes. */
const known = new WeakMap<Setup, Map<string, Shown>>();

/**
 * What recovery left is read as it lies there. To merge it meanwhile, as these scripts' tiny levels
 * want it, takes three quarters of the time; so only one disk in so many is merged, and read again.
 */
const mergedStride = 16;
const neverMerges: LevelLimits = {
  l0Trigger: 1000,
  l0SlowAt: 2000,
  l0StopAt: 3000,
  baseBytes: 1 << 30,
  growth: 10,
  tableBytes: 1 << 20,
};

/** Opens the database and says after how many units it stands; throws when after none. */
export async function judge(
  disk: MemoryDisk,
  setup: Setup,
  history: History,
  bounds: Bounds,
  further: Further = {},
): Promise<number> {
  const { contents } = await look(disk, setup, history.keys, further);
  return unitsOf(contents, history, bounds);
}

/** The same, and of the script's checkpoint: once acknowledged it is whole, before that or none. */
export async function judgeWithCheckpoint(
  disk: MemoryDisk,
  { setup, history }: Driver,
  mark: Mark,
  checkpoint: Checkpoint,
): Promise<void> {
  const { at, from, to } = checkpoint;
  const { contents, copy } = await look(disk, setup, history.keys, { copyAt: at });
  unitsOf(contents, history, afterPowerCut(mark));
  if (copy === undefined || copy instanceof Error) {
    if (to === undefined) return;
    throw new Error("an acknowledged checkpoint is no database", { cause: copy });
  }
  const bounds = { from: from.seen, to: (to ?? mark).issued };
  if (history.find(copy, bounds) < 0) {
    throw new Error(`the checkpoint is of no state from ${bounds.from} to ${bounds.to} units`);
  }
}

/** What a power cut may leave of a history: never less than is durable. */
export function afterPowerCut(mark: Mark): Bounds {
  return { from: mark.durable, to: mark.issued };
}

/** What a killed process leaves: never less than was acknowledged. */
export function afterKill(mark: Mark): Bounds {
  return { from: mark.seen, to: mark.issued };
}

async function look(
  disk: MemoryDisk,
  setup: Setup,
  keys: readonly Buffer[],
  further: Further,
): Promise<Shown> {
  const before = known.get(setup) ?? new Map<string, Shown>();
  known.set(setup, before);
  await loadHash();
  const id = `${further.writes} ${further.copyAt} ${digestOf(disk, keys)}`;
  const found = before.get(id);
  countState({ isNew: found === undefined });
  if (found !== undefined) return found;
  const merges = before.size % mergedStride === 0;
  const engine = await openEngine(disk, merges ? setup : withoutMerges(setup));
  const contents = await contentsIn(engine, keys);
  if (merges) {
    await engine.compact();
    if ((await contentsIn(engine, keys)) !== contents) throw new Error("a merge changes contents");
  }
  if (further.writes) await engine.put("after the fault", "written", { sync: true });
  await engine.close();
  const { copyAt } = further;
  const copy = copyAt === undefined ? undefined : await copyIn(disk, setup, keys, copyAt);
  const shown = { contents, copy };
  before.set(id, shown);
  return shown;
}

function withoutMerges({ options, tuning }: Setup): Setup {
  return { options, tuning: { ...tuning, limits: neverMerges, idleMs: 1e12 } };
}

/** All files with 64 bits of checksums each, and the keys that are asked for. */
function digestOf(disk: MemoryDisk, keys: readonly Buffer[]): string {
  const parts: (string | number)[] = keys.map((key) => key.toString("latin1"));
  for (const path of disk.files()) {
    const bytes = disk.bytesOf(path);
    const { length } = bytes;
    parts.push(path, length, checksum(bytes, 0, length, 1), checksum(bytes, 0, length, 2));
  }
  return parts.join(" ");
}

async function copyIn(
  disk: MemoryDisk,
  { options, tuning }: Setup,
  keys: readonly Buffer[],
  at: string,
): Promise<string | Error | undefined> {
  if (!disk.existsSync(`${at}/CURRENT`)) return undefined;
  try {
    const setup = withoutMerges({ tuning, options: { ...options, createIfMissing: false } });
    const engine = await openEngine(disk, setup, at);
    const contents = await contentsIn(engine, keys);
    await engine.close();
    return contents;
  } catch (error) {
    if (isEngineError(error)) return error;
    throw error;
  }
}

function unitsOf(contents: string, history: History, bounds: Bounds): number {
  const units = history.find(contents, bounds);
  if (units >= 0) return units;
  const elsewhere = history.find(contents, { from: 0, to: history.issued });
  const shown = elsewhere < 0 ? "of no number of units" : `of ${elsewhere} units`;
  throw new Error(`contents are ${shown}, not of ${bounds.from} to ${bounds.to}`);
}
