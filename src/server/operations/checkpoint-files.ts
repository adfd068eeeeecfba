/** File system helpers for creating checkpoint directories atomically and durably. */
import fs from "node:fs";
import { dirname, join } from "node:path";
import { makeDirectory } from "../../../native-free-engine/base/make-directory.ts";

/** The kind of entry at a path. `other` includes regular files and all symbolic links. */
export type PathKind = "missing" | "empty directory" | "directory" | "other";

export function pathKind(path: string): PathKind {
  try {
    if (!fs.lstatSync(path).isDirectory()) return "other";
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    // ENOTDIR means that a parent component of the path is not a directory.
    if (code === "ENOENT" || code === "ENOTDIR") return "missing";
    throw error;
  }
  return fs.readdirSync(path).length === 0 ? "empty directory" : "directory";
}

/** Creates the directory and any missing parents with mode 0700. */
export function makeCheckpointDirectory(path: string): void {
  makeDirectory(path, 0o700);
  syncPath(dirname(path));
}

/** Renames `from` and syncs the parent directory. Replaces `to` if it is an empty directory. */
export function renameDurably(from: string, to: string): void {
  if (pathKind(to) === "empty directory") fs.rmdirSync(to);
  fs.renameSync(from, to);
  syncPath(dirname(to));
}

/** Removes a temporary directory recursively. Ignores errors, because a leftover is harmless. */
export function removeDirectory(path: string): void {
  try {
    fs.rmSync(path, { recursive: true, force: true });
  } catch {
    // Ignore the error. With ENOTDIR, for example, there is nothing to remove.
  }
}

/** Lists a directory. Omits the LOCK- socket file that a crashed process may have left behind. */
function dataEntries(directory: string): fs.Dirent[] {
  const entries = fs.readdirSync(directory, { withFileTypes: true });
  return entries.filter((entry) => !(entry.isSocket() && entry.name.startsWith("LOCK-")));
}

/** Returns the paths of the `node-ID` subdirectories of `directory`, sorted by name. */
export function findNodeCheckpoints(directory: string): string[] {
  return dataEntries(directory)
    .filter((entry) => entry.isDirectory() && /^node-\d+$/.test(entry.name))
    .map(({ name }) => join(directory, name))
    .sort();
}

export function findNonRegularFile(directory: string): string | undefined {
  return dataEntries(directory).find((entry) => !entry.isFile())?.name;
}

/** Copies rather than hard-links, so that changes to the copy cannot affect the checkpoint. */
export function copyFiles(from: string, to: string): void {
  makeCheckpointDirectory(to);
  for (const { name } of dataEntries(from)) {
    fs.copyFileSync(join(from, name), join(to, name), fs.constants.COPYFILE_FICLONE);
    syncPath(join(to, name));
  }
  syncPath(to);
}

export function totalFileBytes(directory: string): number {
  const sizes = fs.readdirSync(directory).map((name) => fs.statSync(join(directory, name)).size);
  return sizes.reduce((sum, size) => sum + size, 0);
}

function syncPath(path: string): void {
  const handle = fs.openSync(path, "r");
  try {
    fs.fsyncSync(handle);
  } finally {
    fs.closeSync(handle);
  }
}
