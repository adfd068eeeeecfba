/** Deletes a database's files, and its directory if no other files remain. */

import { currentFileName, pathIn, temporarySuffix } from "./base/file-names.ts";
import { loadHash } from "./base/hash.ts";
import type { Clock } from "./env/clock.ts";
import { type Disk, findOwnName } from "./env/disk.ts";
import { briefWaitMs, retryWhileBusy } from "./env/retries.ts";
import { systemClock } from "./env/system-clock.ts";
import { hasCode } from "./errors.ts";
import { currentFile, readCurrent } from "./manifest/manifest.ts";
import { rejectForeignDatabase } from "./recovery/foreign-database.ts";
import { listOwnFiles } from "./recovery/own-files.ts";

/** Rejects with LOCKED if the database is in use. Does nothing if the directory is missing. */
export async function destroyDatabase(
  disk: Disk,
  directory: string,
  clock: Clock = systemClock,
): Promise<void> {
  if (!disk.existsSync(directory)) return;
  await loadHash();
  await retryWhileBusy(clock, () => rejectForeignDatabase(disk, directory));
  const remove = (name: string) =>
    retryWhileBusy(clock, () => disk.removeSync(pathIn(directory, name)));
  const lock = await disk.lock(directory);
  try {
    const names = await retryWhileBusy(clock, () => listOwnFiles(disk, directory));
    // Remove CURRENT first, so that a crash cannot leave a partial database that looks valid.
    const hasCurrent = disk.existsSync(pathIn(directory, currentFileName));
    if (hasCurrent && (names.length > 0 || readCurrent(disk, directory).kind === "ok")) {
      await remove(currentFileName);
      disk.syncDirectorySync(directory);
    }
    for (const name of names) await remove(name);
    const temporary = await retryWhileBusy(clock, () =>
      findOwnName(disk, directory, currentFile, temporarySuffix),
    );
    if (disk.existsSync(pathIn(directory, temporary))) await remove(temporary);
  } finally {
    await lock.release();
  }
  try {
    await retryWhileBusy(clock, () => disk.removeDirectorySync(directory), briefWaitMs);
  } catch (error) {
    // Keep a directory that contains unrelated files, is a mount point or a symbolic link, or whose
    // parent is not writable.
    if (!hasCode(error, "ENOTEMPTY", "EEXIST", "EBUSY", "ENOTDIR", "EACCES", "EPERM", "EROFS"))
      throw error;
  }
}
