/**
 * Keeps a node's database, which contains cluster secrets, in a directory with mode 0700. That is
 * the data directory if the node can change its mode, and otherwise a subdirectory.
 */

import { accessSync, chmodSync, constants, lstatSync, statSync } from "node:fs";
import { join } from "node:path";
import { parseFileName } from "../../../native-free-engine/base/file-names.ts";
import { makeDirectory } from "../../../native-free-engine/base/make-directory.ts";
import { listUserEntries } from "../../../native-free-engine/base/volume-entries.ts";
import { hasUnixModes } from "../../../native-free-engine/env/platform.ts";
import { ClusterError, messageOf } from "../../errors.ts";
import {
  checkpointsDirectoryName,
  findDatabaseDirectory,
  hasFsGroupMode,
  isVolumeRoot,
  privateDirectoryName,
} from "../../volumes.ts";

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
    accessSync(directory, constants.W_OK);
    return directory;
  } catch (cause) {
    throw cause instanceof ClusterError ? cause : unusableDirectory(data, cause);
  }
}

/** Wraps a file system error as DATA_DIR_INVALID. */
export function unusableDirectory(data: string, cause: unknown): ClusterError {
  const isDenied = (cause as NodeJS.ErrnoException).code === "EACCES";
  const advice = `; give user ${process.geteuid?.()} write access with chown or Kubernetes' fsGroup`;
  const problem = `cannot use ${data} as a data directory: ${messageOf(cause)}`;
  return new ClusterError("DATA_DIR_INVALID", problem + (isDenied ? advice : ""), { cause });
}

function choosePrivateDirectory(data: string): string {
  if (findDatabaseDirectory(data) !== data) return prepareSubdirectory(data);
  if (!hasModeBits(data, groupAndWorldAccess)) return data;
  const entries = listUserEntries(data).filter((name) => name !== checkpointsDirectoryName);
  if (entries.length === 0) return tryMakePrivate(data) ? data : prepareSubdirectory(data);
  // Only correct a mode that each mount can reset. Elsewhere the operator runs chmod once.
  if (!isVolumeRoot(data) && !hasFsGroupMode(data)) throw insecureDirectory(data);
  const hasDatabase = entries.some((name) => parseFileName(name).kind !== "other");
  // Keep the mode of a directory with only unrelated files, because other users may need them.
  return hasDatabase ? requirePrivate(data) : prepareSubdirectory(data);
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
  const problem = `${path} is mode ${octal}, but contains cluster secrets`;
  return new ClusterError("INSECURE_PERMISSIONS", `${problem}; run "${chown}chmod 700 ${path}"`);
}
