/** Opens an engine on a given `Env`: validates the options, takes the lock and runs recovery. */
import type { EngineOptions } from "./api.ts";
import { parseFileName } from "./base/file-names.ts";
import { loadHash } from "./base/hash.ts";
import { namedWorkers } from "./compaction/workers.ts";
import { createComponents, type Env } from "./components.ts";
import { LsmEngine } from "./engine.ts";
import { withDirectorySyncGuard } from "./env/directory-sync-guard.ts";
import type { Disk } from "./env/disk.ts";
import { formatMebibytes, isDiskFullError } from "./env/disk-space.ts";
import { EngineError, isEngineError } from "./errors.ts";
import { type Settings, settingsOf, type Tuning } from "./options.ts";
import { refuseLevelDb } from "./recovery/foreign-database.ts";
import { findDatabase, type Identity, recover, recoverReadOnly } from "./recovery/recovery.ts";

/** Inputs that are not user options, and that tests can override. */
export interface OpenContext {
  readonly memoryBytes: number;
  readonly newIdentity: () => Identity;
  readonly tuning?: Partial<Tuning>;
}

/**
 * A read-only open retries, because a concurrent writer may delete a file that it needs. The same
 * error twice in a row is treated as permanent.
 */
const readOnlyTriesMax = 50;
const readOnlyWaitMs = 10;

export async function openOn(
  world: Env,
  directory: string,
  options: EngineOptions,
  context: OpenContext,
): Promise<LsmEngine> {
  try {
    if (typeof directory !== "string" || directory === "") {
      throw new TypeError("location must be the path of a directory");
    }
    const settings = settingsOf(options, context, context.tuning);
    await loadHash();
    const open = settings.readOnly ? openToRead : openToWrite;
    return await open(world, directory, settings, context);
  } catch (error) {
    await world.workers.close();
    throw typeof directory === "string" ? wrapped(error, directory) : error;
  }
}

async function openToWrite(
  outside: Env,
  directory: string,
  settings: Settings,
  context: OpenContext,
): Promise<LsmEngine> {
  const disk = withDirectorySyncGuard(outside.disk);
  const world = { ...outside, disk, workers: namedWorkers(disk, outside.workers) };
  if (!disk.existsSync(directory)) {
    // Throws DATABASE_MISSING unless `createIfMissing` is set.
    findDatabase(disk, directory, settings);
    disk.makeDirectorySync(directory);
  }
  // Check before locking, because LevelDB also uses a file named LOCK.
  refuseLevelDb(disk, directory);
  const lock = await disk.lock(directory);
  try {
    const recovered = await recover({ ...world, directory, settings, ...context });
    const parts = createComponents(world, { directory, settings }, recovered, lock);
    // Measure free space now, so that even the first write is rejected on a full disk.
    await parts.space.refresh();
    return new LsmEngine(parts);
  } catch (error) {
    await lock.release();
    throw isDiskFullError(error) ? fullDisk(disk, { directory, settings }, error) : error;
  }
}

/** Opening needs space to rewrite the WALs, plus half the reserve for a node's startup writes. */
function fullDisk(
  disk: Disk,
  { directory, settings }: { readonly directory: string; readonly settings: Settings },
  cause: unknown,
): EngineError {
  let bytes = settings.tuning.reserveBytes / 2;
  for (const name of disk.listSync(directory)) {
    if (parseFileName(name).kind !== "log") continue;
    const log = disk.openSync(`${directory}/${name}`, "read");
    bytes += log.bytesSync();
    log.closeSync();
  }
  const said = `cannot open ${directory}: the disk is full; ${formatMebibytes(bytes)} must be free`;
  return new EngineError("DISK_FULL", said, { cause });
}

async function openToRead(
  world: Env,
  directory: string,
  settings: Settings,
  context: OpenContext,
): Promise<LsmEngine> {
  // Recovery is synchronous. Yield, so that reopening in a loop cannot starve the event loop.
  await world.clock.sleep(0);
  let before: string | undefined;
  for (let tries = 1; ; tries++) {
    try {
      const recovered = recoverReadOnly({ ...world, directory, settings, ...context });
      const parts = createComponents(world, { directory, settings }, recovered, undefined);
      try {
        // Open every table now: an open file stays readable after the writer unlinks it.
        for (const handle of parts.tree.set.handles) handle.table();
      } catch (error) {
        parts.files.closeAll();
        throw error;
      }
      return new LsmEngine(parts);
    } catch (error) {
      const fatal =
        isEngineError(error, "DATABASE_MISSING") || isEngineError(error, "FORMAT_TOO_NEW");
      const said = String(error);
      if (fatal || said === before || tries === readOnlyTriesMax) throw error;
      before = said;
      await world.clock.sleep(readOnlyWaitMs);
    }
  }
}

/** Wraps a Node system error as DIRECTORY_INVALID or IO. Returns any other error unchanged. */
function wrapped(error: unknown, directory: string): unknown {
  const code = (error as { code?: unknown } | undefined)?.code;
  if (error instanceof EngineError || typeof code !== "string") return error;
  const said = error instanceof Error ? error.message : String(error);
  const unusable = ["ENOTDIR", "EACCES", "EPERM", "EROFS", "EEXIST"].includes(code);
  return new EngineError(
    unusable ? "DIRECTORY_INVALID" : "IO",
    `cannot open ${directory}: ${said}`,
    {
      cause: error,
      applied: "no",
    },
  );
}
