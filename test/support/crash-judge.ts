/**
 * Checks crash recovery: the database must open and contain a prefix of the issued writes that
 * includes every write guaranteed to survive.
 *
 * Recovery is deterministic, and many crash points leave identical disks. Recovered contents are
 * therefore cached by disk digest, then checked against the bounds of each crash point.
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

interface Further {
  /** Also checks that the recovered database accepts a write. */
  readonly writes?: boolean;
  /** Path of a checkpoint to open and read as well. */
  readonly copyAt?: string | undefined;
}

/** `copy` holds the checkpoint's contents: undefined if absent, an error if it cannot be read. */
interface Shown {
  readonly contents: string;
  readonly copy: string | Error | undefined;
}

/** Keyed by setup, then by check options and disk digest. */
const known = new WeakMap<Setup, Map<string, Shown>>();

/**
 * Only every 16th recovered disk is compacted and read again. Compacting all of them takes three
 * quarters of the test time.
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

/**
 * Returns the number of recovered writes. Throws if no prefix within `bounds` matches the contents.
 */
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

/**
 * Also checks the checkpoint. It must be complete if acknowledged; otherwise it may be absent or
 * fail to open.
 */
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
    throw new Error("acknowledged checkpoint is missing or cannot be read", { cause: copy });
  }
  const bounds = { from: from.seen, to: (to ?? mark).issued };
  if (history.find(copy, bounds) < 0) {
    throw new Error(`checkpoint matches no prefix of ${bounds.from} to ${bounds.to} writes`);
  }
}

/** All durable writes must survive a power failure. */
export function afterPowerCut(mark: Mark): Bounds {
  return { from: mark.durable, to: mark.issued };
}

/** All acknowledged writes must survive a process kill. */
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
    if ((await contentsIn(engine, keys)) !== contents)
      throw new Error("compaction changed the contents");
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

/** Builds a cache key from the queried keys and a 64-bit checksum of each file. */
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
  const shown = elsewhere < 0 ? "no prefix of the history" : `the first ${elsewhere} writes`;
  throw new Error(`contents match ${shown}; expected ${bounds.from} to ${bounds.to} writes`);
}
