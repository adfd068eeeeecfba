/**
 * Checks crash recovery. The database must open and contain a prefix of the issued writes. That
 * prefix must include every write that was guaranteed to survive.
 *
 * Recovery is deterministic, and many crash points leave identical disks. The checker therefore
 * caches the recovered contents by disk digest. It still checks the number of recovered writes for
 * each crash point.
 */

import { checksum, loadHash } from "../../native-free-engine/base/hash.ts";
import { isEngineError } from "../../native-free-engine/errors.ts";
import type { LevelLimits } from "../../native-free-engine/options.ts";
import { verifyDatabase } from "../../native-free-engine/tools/verify.ts";
import type { MemoryDisk } from "../support/memory-disk/disk.ts";
import { countState } from "./crash-states.ts";
import type { History, WriteCounts } from "./history.ts";
import {
  type Checkpoint,
  directory,
  openEngine,
  readContents,
  type ScriptDriver,
  type Setup,
} from "./script-driver.ts";

export interface Bounds {
  readonly from: number;
  readonly to: number;
}

interface CheckOptions {
  /** Also checks that the recovered database accepts a write. */
  readonly writes?: boolean;
  /** Path of a checkpoint to open and read as well. */
  readonly checkpointPath?: string | undefined;
}

/**
 * The result of recovering a disk. `contents` is the serialized database. `copy` is the serialized
 * checkpoint: undefined if there is none, or an error if it cannot be read.
 */
interface Recovered {
  readonly contents: string;
  readonly copy: string | Error | undefined;
}

/** Cached recovery results, keyed by engine setup, then by check options and disk digest. */
const recoveryCache = new WeakMap<Setup, Map<string, Recovered>>();

/**
 * The checker compacts and rereads only one in 16 recovered databases. Compacting all of them would
 * take three quarters of the test time.
 */
const compactionStride = 16;
const noCompactionLimits: LevelLimits = {
  l0Trigger: 1000,
  l0SlowAt: 2000,
  l0StopAt: 3000,
  baseBytes: 1 << 30,
  growth: 10,
  tableBytes: 1 << 20,
};

/**
 * Recovers the database and returns the number of recovered writes. Throws unless the contents
 * equal the result of the first k writes, for some k within `bounds`.
 */
export async function checkRecovery(
  disk: MemoryDisk,
  setup: Setup,
  history: History,
  bounds: Bounds,
  checks: CheckOptions = {},
): Promise<number> {
  const { contents } = await recover(disk, setup, history.keys, checks);
  return matchPrefix(contents, history, bounds);
}

/**
 * Checks recovery of both the database and a checkpoint after a power cut. An acknowledged
 * checkpoint must be complete. An unacknowledged checkpoint may be absent or fail to open.
 */
export async function checkRecoveryWithCheckpoint(
  disk: MemoryDisk,
  { setup, history }: ScriptDriver,
  counts: WriteCounts,
  checkpoint: Checkpoint,
): Promise<void> {
  const { at, from, to } = checkpoint;
  const { contents, copy } = await recover(disk, setup, history.keys, { checkpointPath: at });
  matchPrefix(contents, history, afterPowerCut(counts));
  if (copy === undefined || copy instanceof Error) {
    if (to === undefined) return;
    throw new Error("acknowledged checkpoint is missing or cannot be read", { cause: copy });
  }
  const bounds = { from: from.acked, to: (to ?? counts).issued };
  if (history.findPrefix(copy, bounds) < 0) {
    throw new Error(`checkpoint matches no prefix of ${bounds.from} to ${bounds.to} writes`);
  }
}

/**
 * Returns the allowed range for the number of writes recovered after a power failure. All durable
 * writes must survive.
 */
export function afterPowerCut(counts: WriteCounts): Bounds {
  return { from: counts.durable, to: counts.issued };
}

/**
 * Returns the allowed range for the number of writes recovered after a process kill. All
 * acknowledged writes must survive.
 */
export function afterKill(counts: WriteCounts): Bounds {
  return { from: counts.acked, to: counts.issued };
}

async function recover(
  disk: MemoryDisk,
  setup: Setup,
  keys: readonly Buffer[],
  checks: CheckOptions,
): Promise<Recovered> {
  const cache = recoveryCache.get(setup) ?? new Map<string, Recovered>();
  recoveryCache.set(setup, cache);
  await loadHash();
  const id = `${checks.writes} ${checks.checkpointPath} ${digestOf(disk, keys)}`;
  const found = cache.get(id);
  countState({ isNew: found === undefined });
  if (found !== undefined) return found;
  const shouldCompact = cache.size % compactionStride === 0;
  const engine = await openEngine(disk, shouldCompact ? setup : withoutCompaction(setup));
  const contents = await readContents(engine, keys);
  if (shouldCompact) {
    await engine.compact();
    if ((await readContents(engine, keys)) !== contents)
      throw new Error("compaction changed the contents");
  }
  if (checks.writes) await engine.put("after the fault", "written", { sync: true });
  await engine.close();
  if (shouldCompact) await checkFiles(disk);
  const { checkpointPath } = checks;
  const copy =
    checkpointPath === undefined
      ? undefined
      : await readCheckpoint(disk, setup, keys, checkpointPath);
  const recovered = { contents, copy };
  cache.set(id, recovered);
  return recovered;
}

/** Throws if a closed database fails verification, or has leaked a blob file or a descriptor. */
export async function checkFiles(disk: MemoryDisk): Promise<void> {
  if (disk.openFileCount > 0) throw new Error(`${disk.openFileCount} files are still open`);
  const { problems, blobFiles } = await verifyDatabase(disk, directory);
  if (problems.length > 0) throw new Error(`verify: ${JSON.stringify(problems)}`);
  const names = disk.listSync(directory).filter((name) => name.endsWith(".blob"));
  if (names.length !== blobFiles) throw new Error(`only ${blobFiles} are live of ${names}`);
}

function withoutCompaction({ options, tuning }: Setup): Setup {
  return { options, tuning: { ...tuning, limits: noCompactionLimits, idleMs: 1e12 } };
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

async function readCheckpoint(
  disk: MemoryDisk,
  { options, tuning }: Setup,
  keys: readonly Buffer[],
  at: string,
): Promise<string | Error | undefined> {
  if (!disk.existsSync(`${at}/CURRENT`)) return undefined;
  try {
    const setup = withoutCompaction({ tuning, options: { ...options, createIfMissing: false } });
    const engine = await openEngine(disk, setup, at);
    const contents = await readContents(engine, keys);
    await engine.close();
    return contents;
  } catch (error) {
    if (isEngineError(error)) return error;
    throw error;
  }
}

function matchPrefix(contents: string, history: History, bounds: Bounds): number {
  const writeCount = history.findPrefix(contents, bounds);
  if (writeCount >= 0) return writeCount;
  const actualCount = history.findPrefix(contents, { from: 0, to: history.issued });
  const recovered =
    actualCount < 0 ? "no prefix of the history" : `the first ${actualCount} writes`;
  throw new Error(`contents match ${recovered}; expected ${bounds.from} to ${bounds.to} writes`);
}
