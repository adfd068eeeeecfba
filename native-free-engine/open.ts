/** Opens an engine on a given `Env`: validates the options, takes the lock and runs recovery. */

import type { EngineOptions } from "./api.ts";
import { parseFileName } from "./base/file-names.ts";
import { loadHash } from "./base/hash.ts";
import type { KeyEncoding } from "./base/value-encoding.ts";
import { inlineWorkers, withDirectorySyncs } from "./compaction/workers.ts";
import { createComponents, type EngineComponents, type Env } from "./components.ts";
import { LsmEngine } from "./engine.ts";
import { DirectoryGuard } from "./env/directory-guard.ts";
import { withDirectorySyncGuard } from "./env/directory-sync-guard.ts";
import { formatMebibytes, isDiskFullError } from "./env/disk-space.ts";
import { RemovalRetries } from "./env/removal-retries.ts";
import { forEachWithRetries, retryWhileBusy } from "./env/retries.ts";
import {
  argumentError,
  EngineError,
  errorMessage,
  hasCode,
  isBusyError,
  isSystemError,
} from "./errors.ts";
import { liveBlobFiles } from "./manifest/version.ts";
import { type EngineTuning, resolveEngineSettings } from "./options.ts";
import { rejectForeignDatabase } from "./recovery/foreign-database.ts";
import { listOwnFiles } from "./recovery/own-files.ts";
import {
  type DatabaseIdentity,
  type RecoveryDeps,
  readDirectoryState,
  recover,
  recoverOrDefer,
  recoverReadOnly,
} from "./recovery/recovery.ts";
import { offlineMetadataHooks, waitForMetadataCopy } from "./repair/metadata-copy.ts";
import { StandaloneRepair } from "./repair/standalone-repair.ts";
import type { TableRepair } from "./repair/table-repair.ts";

/** Internal parameters for opening an engine. Tests can override them. */
export interface OpenContext {
  /** Memory available to the process. Determines the default block cache size. */
  readonly memoryBytes: number;
  /** Factor for the default memtable size. Default: 1. */
  readonly bufferScale?: number;
  /** Returns how many more files the process can open. Sets a read-only `maxOpenFiles` default. */
  readonly spareDescriptors?: () => number;
  readonly newIdentity: () => DatabaseIdentity;
  readonly tuning?: Partial<EngineTuning>;
  /** Enables online repair of damaged tables. */
  readonly repair?: TableRepair | undefined;
}

/**
 * Maximum attempts at a read-only open. An attempt can fail because a concurrent writer has just
 * deleted a file. The open gives up early if the same error occurs twice in a row.
 */
const readOnlyAttemptsMax = 50;
const readOnlyRetryDelayMs = 10;
/** Determines the block cache size of a quarantine's checkpoint, which is scanned only once. */
const checkpointMemoryBytes = 256 << 20;

export async function openWithEnv(
  env: Env,
  directory: string,
  options: EngineOptions<unknown, KeyEncoding>,
  context: OpenContext,
): Promise<LsmEngine> {
  try {
    if (typeof directory !== "string" || directory === "") {
      throw argumentError("location must be the path of a directory");
    }
    const settings = resolveEngineSettings(options, context, context.tuning);
    await loadHash();
    const open = settings.readOnly ? openReadOnly : openReadWrite;
    const { newIdentity, repair } = context;
    return await open({ ...env, directory, settings, newIdentity, repair });
  } catch (error) {
    await env.workers.close();
    if (typeof directory !== "string" || !isSystemError(error)) throw error;
    const isUnusable = hasCode(error, "ENOTDIR", "EACCES", "EPERM", "EROFS", "EEXIST");
    const message = `cannot open ${directory}: ${errorMessage(error)}`;
    const code = isUnusable ? "DIRECTORY_INVALID" : "IO";
    throw new EngineError(code, message, { cause: error, applied: "no" });
  }
}

async function openReadWrite(
  baseEnv: RecoveryDeps & Pick<OpenContext, "repair">,
): Promise<LsmEngine> {
  const { directory, settings, clock } = baseEnv;
  let disk = withDirectorySyncGuard(baseEnv.disk);
  if (!disk.existsSync(directory)) {
    // Throws DATABASE_MISSING unless `createIfMissing` is set.
    readDirectoryState(disk, directory, settings);
    disk.makeDirectorySync(directory);
  }
  // Reject a LevelDB directory before locking it, because LevelDB also has a file named LOCK.
  await retryWhileBusy(clock, () => rejectForeignDatabase(disk, directory));
  const lock = await disk.lock(directory);
  let removalRetries: RemovalRetries | undefined;
  try {
    const directoryGuard = new DirectoryGuard(disk, directory);
    removalRetries = new RemovalRetries(directoryGuard.disk, clock, directory);
    disk = removalRetries.disk;
    const workers = withDirectorySyncs(disk, baseEnv.workers);
    const env = { ...baseEnv, disk, workers, directoryGuard, removalRetries };
    const recovered = await (settings.tuning.opensOnFullDisk ? recoverOrDefer : recover)(env);
    if (env.repair !== undefined) await waitForMetadataCopy(disk, clock, directory);
    const repair = env.repair ?? offlineMetadataHooks(disk, directory, () => components);
    const components: EngineComponents = createComponents({ ...env, repair }, recovered, lock);
    if (settings.tuning.quarantinesTables)
      components.errors.repair ??= new StandaloneRepair(components);
    // Measure free space now, so that even the first write is rejected on a full disk.
    await components.diskSpace.refresh();
    if (env.repair !== undefined) await env.repair.attach(components, checkpointOpener(baseEnv));
    return new LsmEngine(components);
  } catch (error) {
    await removalRetries?.stop(0);
    await lock.release();
    throw isDiskFullError(error) ? diskFullError(baseEnv, error) : error;
  }
}

function checkpointOpener({ disk, clock, newIdentity }: RecoveryDeps) {
  return (directory: string): Promise<LsmEngine> => {
    const env = { disk, clock, workers: inlineWorkers(disk, clock) };
    const context = { memoryBytes: checkpointMemoryBytes, newIdentity };
    return openWithEnv(env, directory, { readOnly: true }, context);
  };
}

/**
 * Builds the DISK_FULL error for a failed open. The required space is the size of the WALs, which
 * recovery rewrites, plus `reserveBytes / 2`, which deletes need.
 */
function diskFullError({ disk, directory, settings }: RecoveryDeps, cause: unknown): EngineError {
  let bytes = settings.tuning.reserveBytes / 2;
  for (const name of listOwnFiles(disk, directory)) {
    if (parseFileName(name).kind !== "log") continue;
    const log = disk.openSync(`${directory}/${name}`, "read");
    bytes += log.bytesSync();
    log.closeSync();
  }
  const required = formatMebibytes(bytes);
  const message = `cannot open ${directory}: the disk is full; ${required} must be free`;
  return new EngineError("DISK_FULL", message, { cause });
}

async function openReadOnly(env: RecoveryDeps & Pick<OpenContext, "repair">): Promise<LsmEngine> {
  // Recovery is synchronous. Yield, so that reopening in a loop cannot starve the event loop.
  await env.clock.sleep(0);
  let previousMessage: string | undefined;
  for (let attempt = 1; ; attempt++) {
    try {
      const recovered = await recoverReadOnly(env);
      const components = createComponents(env, recovered, undefined);
      try {
        // Open every file now, so that it stays readable if a concurrent writer deletes it.
        const { tableSet } = components.tree;
        await forEachWithRetries(env.clock, tableSet.handles, (handle) => handle.table());
        await forEachWithRetries(env.clock, liveBlobFiles(tableSet.version), ({ number }) =>
          components.tableCache.blobs.open(number),
        );
        await env.repair?.attach(components, checkpointOpener(env));
      } catch (error) {
        components.tableCache.closeAll();
        throw error;
      }
      return new LsmEngine(components);
    } catch (error) {
      const fatal = hasCode(error, "DATABASE_MISSING", "FORMAT_TOO_NEW") || isBusyError(error);
      const message = String(error);
      if (fatal || message === previousMessage || attempt === readOnlyAttemptsMax) throw error;
      previousMessage = message;
      await env.clock.sleep(readOnlyRetryDelayMs);
    }
  }
}
