/** Opening an engine on given ports: the door's work, without the choice of a real disk. */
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

/** What a test may choose besides. */
export interface OpenContext {
  readonly memoryBytes: number;
  readonly newIdentity: () => Identity;
  readonly tuning?: Partial<Tuning>;
}

/**
 * A reader beside a live writer may find a file gone: it looks again, so often and after so long.
 * What fails twice in the same words is no such moment, but what is on the disk.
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
    // Says so, without making a directory, where nothing may be created.
    findDatabase(disk, directory, settings);
    disk.makeDirectorySync(directory);
  }
  // Before the lock, whose file LevelDB has, too.
  refuseLevelDb(disk, directory);
  const lock = await disk.lock(directory);
  try {
    const recovered = await recover({ ...world, directory, settings, ...context });
    const parts = createComponents(world, { directory, settings }, recovered, lock);
    // Whoever opens on a full disk is told with his first write.
    await parts.space.refresh();
    return new LsmEngine(parts);
  } catch (error) {
    await lock.release();
    throw isDiskFullError(error) ? fullDisk(disk, { directory, settings }, error) : error;
  }
}

/** Logs are written anew before the old ones go, and a node that starts writes who it is. */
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
  const said = `cannot open ${directory}: its disk is full, and ${formatMebibytes(bytes)} must be free`;
  return new EngineError("DISK_FULL", said, { cause });
}

async function openToRead(
  world: Env,
  directory: string,
  settings: Settings,
  context: OpenContext,
): Promise<LsmEngine> {
  // What follows is synchronous, and a program may look again and again at what another one writes.
  await world.clock.sleep(0);
  let before: string | undefined;
  for (let tries = 1; ; tries++) {
    try {
      const recovered = recoverReadOnly({ ...world, directory, settings, ...context });
      const parts = createComponents(world, { directory, settings }, recovered, undefined);
      try {
        // An open file stays readable when the writer removes its name.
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

/** System errors get a code of ours, and keep their cause. */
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
