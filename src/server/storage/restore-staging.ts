/**
 * Installs a restored database in a data directory. A mount point cannot be replaced by a rename,
 * so the files are staged in a subdirectory and then moved up. CURRENT moves last and commits the
 * restore. After a crash before that, the node refuses to start and the restore can be repeated.
 */

import { existsSync, lstatSync } from "node:fs";
import { rmdir } from "node:fs/promises";
import { join } from "node:path";
import { currentFileName, parseFileName } from "../../../native-free-engine/base/file-names.ts";
import { listUserEntries } from "../../../native-free-engine/base/volume-entries.ts";
import { nodeDisk } from "../../../native-free-engine/env/node-disk.ts";
import { hasCode, selfLockRemedy } from "../../../native-free-engine/errors.ts";
import { listOwnFiles } from "../../../native-free-engine/recovery/own-files.ts";
import { ClusterError, messageOf } from "../../errors.ts";
import { retryFileCall } from "../../files/busy-files.ts";
import { checkpointsDirectoryName, findDatabaseDirectory } from "../../files/volumes.ts";
import {
  isStagingDirectory,
  makeStagingDirectory,
  removeStagingDirectory,
} from "./checkpoint-files.ts";
import { prepareDirectory, stagingName, unusableDirectory } from "./private-directory.ts";

const disk = nodeDisk();

/** Matches LOCK and the sockets and temporary files that accompany it. */
const isLockFile = (name: string) => /^LOCK($|[.-])/.test(name);
const isDatabaseFile = (name: string) => !isLockFile(name) && parseFileName(name).kind !== "other";

export function hasUnfinishedRestore(directory: string): boolean {
  return existsSync(join(directory, stagingName)) && !existsSync(join(directory, currentFileName));
}

/** Throws DATA_DIR_NOT_EMPTY. Allows checkpoints, lock files and an unfinished restore. */
export function requireEmptyTarget(data: string): void {
  if (!existsSync(data)) return;
  const notEmpty = (path: string, detail = "") => {
    const message = `${path} already exists and is not an empty directory${detail}`;
    return new ClusterError("DATA_DIR_NOT_EMPTY", message);
  };
  if (!lstatSync(data).isDirectory()) throw notEmpty(data);
  const directory = findDatabaseDirectory(data);
  const movedFiles = listMovedFiles(directory);
  for (const name of listTarget(directory)) {
    if (name === checkpointsDirectoryName || isLockFile(name)) continue;
    if (name === stagingName && isStagingDirectory(join(directory, name))) continue;
    if (!movedFiles.includes(name)) throw notEmpty(directory, `: it contains ${name}`);
  }
}

/** Lists the files that an uncommitted restore has moved out of the staging directory. */
function listMovedFiles(directory: string): readonly string[] {
  const isOwn = isStagingDirectory(join(directory, stagingName));
  return isOwn && hasUnfinishedRestore(directory) ? listOwnFiles(disk, directory) : [];
}

function listTarget(directory: string): string[] {
  try {
    return listUserEntries(directory);
  } catch (cause) {
    throw unusableDirectory(directory, cause);
  }
}

/** Calls `build` to create a database in a staging directory, and moves it into `data`. */
export async function installDatabase<T>(
  data: string,
  build: (staging: string) => Promise<T>,
): Promise<T> {
  const existed = existsSync(data);
  const directory = prepareDirectory(data);
  try {
    // Sync the new directory's entry in its parent.
    disk.makeDirectorySync(directory);
    const lock = await disk.lock(directory);
    try {
      // Check under the lock, because a node or another restore may have just filled the directory.
      requireEmptyTarget(data);
      return await stageAndCommit(directory, build);
    } finally {
      await lock.release();
    }
  } catch (cause) {
    // This fails if the directory is not empty. Report the original error in any case.
    if (!existed) await rmdir(data).catch(() => undefined);
    if (cause instanceof ClusterError) throw cause;
    const message = `cannot restore into ${data}: ${messageOf(cause).replace(selfLockRemedy, "")}`;
    if (hasCode(cause, "LOCKED")) throw new ClusterError("DATA_DIR_LOCKED", message, { cause });
    const code = hasCode(cause, "ENOSPC", "EDQUOT", "DISK_FULL") ? "DISK_FULL" : "IO";
    throw new ClusterError(code, message, { cause, applied: "no" });
  }
}

async function stageAndCommit<T>(directory: string, build: (staging: string) => Promise<T>) {
  const staging = join(directory, stagingName);
  const moveUp = (name: string) =>
    retryFileCall(() => disk.renameSync(join(staging, name), join(directory, name)));
  await removeStagedFiles(directory);
  try {
    await makeStagingDirectory(staging);
    const result = await build(staging);
    for (const name of disk.listSync(staging)) {
      if (name !== currentFileName && isDatabaseFile(name)) await moveUp(name);
    }
    await disk.syncDirectory(directory);
    await moveUp(currentFileName);
    await disk.syncDirectory(directory);
    return result;
  } finally {
    await removeStagedFiles(directory);
  }
}

/** Removes the staging directory, and any files that an uncommitted restore moved out of it. */
async function removeStagedFiles(directory: string): Promise<void> {
  if (hasUnfinishedRestore(directory)) {
    for (const name of listMovedFiles(directory)) {
      await retryFileCall(() => disk.remove(join(directory, name)));
    }
    await disk.syncDirectory(directory);
  }
  await removeStagingDirectory(join(directory, stagingName));
}
