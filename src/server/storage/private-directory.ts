/**
 * Keeps a node's database, which contains cluster secrets, in a directory with mode 0700. That is
 * the data directory if it is private or the node may change its mode, and otherwise a subdirectory.
 */

import { accessSync, chmodSync, constants, existsSync, lstatSync, statSync } from "node:fs";
import { join } from "node:path";
import { currentFileName } from "../../../native-free-engine/base/file-names.ts";
import { makeDirectory } from "../../../native-free-engine/base/make-directory.ts";
import { listUserEntries } from "../../../native-free-engine/base/volume-entries.ts";
import { nodeDisk } from "../../../native-free-engine/env/node-disk.ts";
import { hasUnixModes } from "../../../native-free-engine/env/platform.ts";
import { listOwnFiles } from "../../../native-free-engine/recovery/own-files.ts";
import { ClusterError, messageOf } from "../../errors.ts";
import {
  checkpointsDirectoryName,
  findDatabaseDirectory,
  hasFsGroupMode,
  isVolumeRoot,
  isWritable,
  privateDirectoryName,
} from "../../files/volumes.ts";

/** The subdirectory in which a restore builds the database. */
export const stagingName = "restore.partial";

const groupAndWorldAccess = 0o077;
const worldAccess = 0o007;
const worldWrite = 0o002;

/**
 * Creates the data directory if needed, and returns the directory for the database. Throws
 * DATA_DIR_INVALID or INSECURE_PERMISSIONS.
 */
export function prepareDirectory(data: string): string {
  try {
    makeDirectory(data, 0o700);
    if (!hasUnixModes()) return findDatabaseDirectory(data);
    const directory = choosePrivateDirectory(data);
    requireWritable(directory);
    return directory;
  } catch (cause) {
    if (!isWritable(data) && existsSync(join(findDatabaseDirectory(data), currentFileName)))
      throw unwritableDatabase(data, cause);
    throw cause instanceof ClusterError ? cause : unusableDirectory(data, cause);
  }
}

function unwritableDatabase(data: string, cause: unknown): ClusterError {
  const problem = `cannot write to the database in ${data}: its file system is read-only, or denies user ${process.geteuid?.()} (EROFS or EACCES)`;
  const remedy =
    "to read it, pass readOnly: true to open; to write, run as the same user as its files, on a writable mount";
  return new ClusterError("DATA_DIR_INVALID", `${problem}; ${remedy}`, { cause });
}

/** True if `data` has a database whose directory is setgid and group-writable. */
export function isOpenToGroup(data: string): boolean {
  const directory = findDatabaseDirectory(data);
  return existsSync(join(directory, currentFileName)) && hasFsGroupMode(directory);
}

/** Wraps a file system error as DATA_DIR_INVALID. */
export function unusableDirectory(data: string, cause: unknown): ClusterError {
  const isDenied = (cause as NodeJS.ErrnoException).code === "EACCES";
  const advice = `; give user ${process.geteuid?.()} write access with chown or Kubernetes' fsGroup`;
  const problem = `cannot use ${data} as a data directory: ${messageOf(cause)}`;
  return new ClusterError("DATA_DIR_INVALID", problem + (isDenied ? advice : ""), { cause });
}

function requireWritable(directory: string): void {
  try {
    accessSync(directory, constants.W_OK);
  } catch (cause) {
    if ((cause as NodeJS.ErrnoException).code !== "EACCES") throw cause;
    const { uid } = statSync(directory);
    if (uid === process.geteuid?.() || hasModeBits(directory, groupAndWorldAccess)) throw cause;
    const problem = `cannot use ${directory} (EACCES): it is private to user ${uid}`;
    const remedy = "run as that user, or change the owner with chown or Kubernetes' fsGroup";
    throw new ClusterError("DATA_DIR_INVALID", `${problem}; ${remedy}`, { cause });
  }
}

function choosePrivateDirectory(data: string): string {
  if (findDatabaseDirectory(data) !== data) return prepareSubdirectory(data);
  if (!hasModeBits(data, groupAndWorldAccess)) return data;
  const entries = listUserEntries(data);
  const hasDatabase =
    entries.includes(currentFileName) ||
    entries.includes(stagingName) ||
    listOwnFiles(nodeDisk(), data).length > 0;
  // A concurrent start makes the directory private before it creates a file, such as its lock.
  if (!hasModeBits(data, groupAndWorldAccess)) return data;
  const isVolume = isVolumeRoot(data);
  if (hasDatabase) {
    // Only correct a mode that each mount can reset. Elsewhere the operator runs chmod once.
    if (!isVolume && !hasFsGroupMode(data)) throw insecureDirectory(data);
    return requirePrivate(data);
  }
  // Keep the mode of a group's directory and of one with unrelated files, which other users may need.
  const isEmpty = entries.every((name) => isVolume && name === checkpointsDirectoryName);
  const mayChangeMode = isEmpty && (isVolume || !hasFsGroupMode(data));
  return mayChangeMode && tryMakePrivate(data) ? data : prepareSubdirectory(data);
}

function prepareSubdirectory(data: string): string {
  const path = join(data, privateDirectoryName);
  makeDirectory(path, 0o700);
  // Any user can create this entry in a world-writable directory, and could then read the database.
  const user = process.geteuid?.();
  const owner = lstatSync(path).uid;
  if (owner !== user && hasModeBits(data, worldWrite)) {
    const problem = `${path} belongs to user ${owner}, and ${data} is writable by every user`;
    const remedy = `if it is this node's data, run "chown -R ${user} ${path}"`;
    throw new ClusterError("INSECURE_PERMISSIONS", `${problem}; ${remedy}`);
  }
  return requirePrivate(path);
}

function requirePrivate(path: string): string {
  if (tryMakePrivate(path)) return path;
  // After a pod's user ID changes, the node can reach its files only through the fsGroup.
  if (hasFsGroupMode(path) && !hasModeBits(path, worldAccess)) return path;
  throw insecureDirectory(path);
}

/** Sets mode 0700. Returns false if the directory remains accessible to other users. */
export function tryMakePrivate(directory: string): boolean {
  try {
    chmodSync(directory, 0o700);
  } catch {
    // Check the resulting mode instead, because some file systems ignore chmod without an error.
  }
  return !hasModeBits(directory, groupAndWorldAccess);
}

function hasModeBits(path: string, bits: number): boolean {
  return (statSync(path).mode & bits) !== 0;
}

function insecureDirectory(path: string): ClusterError {
  const { mode, uid } = statSync(path);
  const user = process.geteuid?.();
  const octal = (mode & 0o7777).toString(8).padStart(4, "0");
  const chown = uid === user ? "" : `chown -R ${user} ${path} && `;
  const problem = `${path} is mode ${octal}, but contains a database and its secrets`;
  const remedy = `run "${chown}chmod 700 ${path}", and give other users a copy to read`;
  return new ClusterError("INSECURE_PERMISSIONS", `${problem}; ${remedy}`);
}
