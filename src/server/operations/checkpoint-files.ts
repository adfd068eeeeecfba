/** File system helpers for creating checkpoint directories atomically and durably. */
import {
  closeSync,
  constants,
  copyFileSync,
  type Dirent,
  fsyncSync,
  lstatSync,
  openSync,
  readdirSync,
  renameSync,
  rmdirSync,
  rmSync,
  type Stats,
  statSync,
} from "node:fs";
import { dirname, join } from "node:path";
import { makeDirectory } from "../../../native-free-engine/base/make-directory.ts";

/** Symbolic links are not followed and count as `other`. */
export type PathKind = "nothing" | "empty directory" | "directory" | "other";

export function pathKind(path: string): PathKind {
  const stats = lstatIfExists(path);
  if (stats === undefined) return "nothing";
  if (!stats.isDirectory()) return "other";
  return readdirSync(path).length === 0 ? "empty directory" : "directory";
}

/** Returns undefined for a missing path, including one below a regular file (ENOTDIR). */
function lstatIfExists(path: string): Stats | undefined {
  try {
    return lstatSync(path);
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    if (code === "ENOENT" || code === "ENOTDIR") return undefined;
    throw error;
  }
}

/** Creates the directory and any missing parents with mode 0700. */
export function makeCheckpointDirectory(path: string): void {
  makeDirectory(path, 0o700);
  syncPath(dirname(path));
}

/** Replaces `to` if it is an empty directory. */
export function renameDurably(from: string, to: string): void {
  if (pathKind(to) === "empty directory") rmdirSync(to);
  renameSync(from, to);
  syncPath(dirname(to));
}

/** Best effort: a leftover temporary directory is harmless. */
export function removeDirectory(path: string): void {
  try {
    rmSync(path, { recursive: true, force: true });
  } catch {
    // For example ENOTDIR, in which case there is nothing to remove.
  }
}

/** Lists a directory without the lock's socket, which a crashed process leaves behind. */
function dataEntries(directory: string): Dirent[] {
  const entries = readdirSync(directory, { withFileTypes: true });
  return entries.filter((entry) => !(entry.isSocket() && entry.name.startsWith("LOCK-")));
}

export function findNonRegularFile(directory: string): string | undefined {
  return dataEntries(directory).find((entry) => !entry.isFile())?.name;
}

/** Copies rather than hard-links, so that changes to the copy cannot affect the checkpoint. */
export function copyFiles(from: string, to: string): void {
  makeCheckpointDirectory(to);
  for (const { name } of dataEntries(from)) {
    copyFileSync(join(from, name), join(to, name), constants.COPYFILE_FICLONE);
    syncPath(join(to, name));
  }
  syncPath(to);
}

export function totalFileBytes(directory: string): number {
  const sizes = readdirSync(directory).map((name) => statSync(join(directory, name)).size);
  return sizes.reduce((sum, size) => sum + size, 0);
}

function syncPath(path: string): void {
  const handle = openSync(path, "r");
  try {
    fsyncSync(handle);
  } finally {
    closeSync(handle);
  }
}
