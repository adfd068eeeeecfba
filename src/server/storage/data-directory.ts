/** Opens the storage engine in a node's data directory and reads the node's identity. */

import { openFileLimit } from "../../../native-free-engine/base/open-file-limit.ts";
import { warnOnce } from "../../../native-free-engine/base/warnings.ts";
import { selfLockRemedy } from "../../../native-free-engine/errors.ts";
import {
  type Engine,
  type EngineOptions,
  isEngineError,
} from "../../../native-free-engine/index.ts";
import {
  openLocalEngine,
  openVolatileEngine,
  type PrivateView,
} from "../../../native-free-engine/online-repair.ts";
import { type ClusterCode, ClusterError, isClusterError } from "../../errors.ts";
import { devDirectoryProblem } from "../../files/volumes.ts";
import { metaKey } from "../../store/encoding/keyspace.ts";
import { detectStoreFormat, engineDirectoryError } from "../../store/encoding/store-format.ts";
import type { Healer } from "../../store/healing/healer.ts";
import type { Settings } from "../config/config.ts";
import { decodeIdentity, type Identity, identityRecordName } from "../membership/identity.ts";
import { cacheBudget, descriptorBudget } from "../resource-limits.ts";
import { isOpenToGroup, prepareDirectory } from "./private-directory.ts";
import { findReadableDatabase } from "./read-only-directory.ts";
import { hasUnfinishedRestore } from "./restore-staging.ts";

const clusterCodeByEngineCode: Readonly<Record<string, ClusterCode>> = {
  LOCKED: "DATA_DIR_LOCKED",
  DIRECTORY_INVALID: "DATA_DIR_INVALID",
  DATABASE_MISSING: "DATA_DIR_INVALID",
  FORMAT_TOO_NEW: "FORMAT_TOO_NEW",
  CORRUPTION: "CORRUPTION",
  DISK_FULL: "DISK_FULL",
  IO: "IO",
  // Opening fails with LOG_FAILED if the disk has space for the manifest but not for the WAL.
  LOG_FAILED: "LOG_FAILED",
  WORKER: "IO",
  OPTION_INVALID: "CONFIG_INVALID",
};

/** The lowest open-file limit accepted: enough for the data files and a few hundred connections. */
const openFilesMin = 1024;

export const nodeTuning = {
  // Delays idle compaction by 2 s (20 × 100 ms), so that a brief pause in writes cannot start it.
  idlePeriods: 20,
  // Above this size, every pause after a load would rewrite up to 1 GiB to save each read a few
  // filter probes. Reads still start that compaction once it pays.
  idleTableBytesMax: 256 << 20,
  opensOnFullDisk: true,
  // The cost of a restart must not grow with the data.
  opensLazily: true,
  // Requests must time out while the disk is stalled.
  syncsInline: false,
};

/**
 * Nothing is rerouted when the node of `open` becomes full, so it needs little hysteresis. On a small
 * volume, deletes could never free 1.5 times the reserve.
 */
const localResumeRatio = 17 / 16;

/** With `local`, the node is a guest in an application, and has the engine's default cache. */
export async function openNodeEngine(
  settings: Settings,
  healer?: Healer,
  local?: "directory" | "memory",
  view?: PrivateView,
): Promise<Engine> {
  const openFilesMax = openFileLimit();
  if (openFilesMax < openFilesMin) {
    const remedy = `raise it to at least ${openFilesMin} with "ulimit -n ${openFilesMin}"`;
    const message = `the open-file limit is ${openFilesMax}; ${remedy}`;
    throw new ClusterError("RESOURCE_EXHAUSTED", message);
  }
  const directory =
    local === "memory" ? settings.data : await prepareData(settings.data, view, local);
  const { memtableBytes, durability } = settings;
  const cache =
    local && settings.cacheBytes === undefined ? undefined : cacheBudget(settings.cacheBytes);
  const isPrivate = local !== undefined && settings.listen === undefined;
  try {
    const options: EngineOptions = {
      durability,
      // Without a main port, the node has no peers, and its leader already batches each turn.
      groupCommit: isPrivate ? "tick" : "turn",
      // `ensureStoreFormat` raises it, unless an older release may still need the directory.
      formatVersion: 1,
      maxOpenFiles: descriptorBudget(openFilesMax).engineFiles,
      ...(memtableBytes === undefined ? {} : { memtableBytes }),
      ...(cache && { cacheBytes: cache.bytes }),
    };
    // Nor does it answer probes, so it may sync on the event loop while syncs take under 1 ms.
    const tuning = {
      ...nodeTuning,
      syncsInline: isPrivate,
      ...(local && { resumeRatio: localResumeRatio }),
      ...(cache && { cachePolicy: cache.policy }),
    };
    const openEngine = local === "memory" ? openVolatileEngine : openLocalEngine;
    const engine = await (view?.open ?? openEngine)(directory, options, healer?.repair, tuning);
    await healer?.recover(engine).catch(async (error: unknown) => {
      await engine.close();
      throw error;
    });
    return engine;
  } catch (error) {
    if (!isEngineError(error)) throw error;
    const code = clusterCodeByEngineCode[error.code] ?? "INTERNAL";
    // That remedy is for callers of `openEngine`.
    const problem = error.message.replace(selfLockRemedy, "");
    const remedy = '; restore a backup, or copy the directory and run "kvctl salvage"';
    throw new ClusterError(code, code === "CORRUPTION" ? problem + remedy : problem, {
      cause: error,
    });
  }
}

/** Returns the directory for the database. */
async function prepareData(
  data: string,
  view: PrivateView | undefined,
  local: "directory" | undefined,
): Promise<string> {
  const problem = devDirectoryProblem(data);
  if (problem !== undefined) throw new ClusterError("DATA_DIR_INVALID", problem);
  const wasOpenToGroup = local !== undefined && isOpenToGroup(data);
  let directory: string;
  try {
    directory = view ? findReadableDatabase(data) : prepareDirectory(data);
  } catch (error) {
    // An engine's directory is seldom private, but a chmod would not help.
    if (isClusterError(error, "INSECURE_PERMISSIONS")) await refuseEngineDirectory(data);
    throw error;
  }
  if (wasOpenToGroup && !isOpenToGroup(data)) {
    const change = `the database in ${directory} was accessible to its group, and now has mode 0700`;
    warnOnce("EVERWRITE_DIRECTORY_MODE", `${change}; run all its processes as one user`);
  }
  if (!hasUnfinishedRestore(directory)) return directory;
  const message = `a restore into ${data} has not finished; run "kvctl restore" again`;
  throw new ClusterError("DATA_DIR_INVALID", message);
}

async function refuseEngineDirectory(data: string): Promise<void> {
  const engine = await openLocalEngine(data, { readOnly: true }).catch(() => undefined);
  const format = await (engine && detectStoreFormat(engine).finally(() => engine.close()));
  if (format?.kind === "other") throw engineDirectoryError();
}

/** Reads the node's identity, or returns undefined for a new directory. Call after `ensureStoreFormat`. */
export async function readIdentity(engine: Engine, path: string): Promise<Identity | undefined> {
  const bytes = await engine.get(metaKey(identityRecordName));
  return bytes === undefined ? undefined : decodeIdentity(bytes, path);
}
