/** Detects mounted volumes and the permissions that Kubernetes sets on them. Changes nothing. */

import { accessSync, constants, existsSync, readFileSync, realpathSync, statSync } from "node:fs";
import { dirname, join } from "node:path";
import { privateDirectoryName } from "../../native-free-engine/base/node-markers.ts";
import { hasUnixModes } from "../../native-free-engine/env/platform.ts";

export { privateDirectoryName };
/** The subdirectory for checkpoints when the data directory is the root of a volume. */
export const checkpointsDirectoryName = "checkpoints";

const setgid = 0o2000;
const groupWrite = 0o020;
const groupAccess = 0o070;
const worldWrite = 0o002;
const worldAccess = 0o007;

/** Returns the directory that holds the database files of the data directory `data`. */
export function findDatabaseDirectory(data: string): string {
  const nested = join(data, privateDirectoryName);
  return existsSync(nested) ? nested : data;
}

/** `kvctl dev` saves its ports in this file, beside the directories `n1`, `n2` and so on. */
export const devPortsFileName = "ports";

/** True if the data directory holds the database of an engine, of `open` or of a node. */
export function holdsDatabase(data: string): boolean {
  return existsSync(join(findDatabaseDirectory(data), "CURRENT"));
}

/** Returns the reason not to create a database in `data`, if it holds the cluster of `kvctl dev`. */
export function devDirectoryProblem(data: string): string | undefined {
  if (!existsSync(join(data, devPortsFileName))) return undefined;
  if (holdsDatabase(data) || !holdsDatabase(join(data, "n1"))) return undefined;
  const remedy = `run "kvctl dev --data ${data}" and connect to its endpoints, or use another directory`;
  return `${data} holds a cluster of "kvctl dev", not one database; ${remedy}`;
}

/** False if the directory is missing or open to every user, which a node does not accept. */
export function mayBeNodeDirectory(data: string): boolean {
  const stats = statSync(findDatabaseDirectory(data), { throwIfNoEntry: false });
  return stats !== undefined && (!hasUnixModes() || (stats.mode & worldAccess) === 0);
}

/** False only if the file system is read-only or denies this user access. */
export function isWritable(data: string): boolean {
  try {
    accessSync(findDatabaseDirectory(data), constants.W_OK);
    return true;
  } catch (error) {
    return !["EROFS", "EACCES", "EPERM"].includes((error as NodeJS.ErrnoException).code ?? "");
  }
}

/**
 * What other users can do in a database's directory. They control it if they can write to it, or if
 * one of them owns it and has opened it to the rest.
 */
export function accessOfOthers(directory: string): "none" | "read" | "control" {
  const { mode, uid } = statSync(directory);
  if (!hasUnixModes() || (mode & (groupAccess | worldAccess)) === 0) return "none";
  return uid === process.geteuid?.() && (mode & (groupWrite | worldWrite)) === 0
    ? "read"
    : "control";
}

export function isVolumeRoot(directory: string): boolean {
  const path = realpathSync(directory);
  if (path === dirname(path) || existsSync(join(path, "lost+found"))) return true;
  // A bind mount can have the same device number as its parent.
  return statSync(path).dev !== statSync(dirname(path)).dev || linuxMountPoints().includes(path);
}

function linuxMountPoints(): string[] {
  const decodeOctal = (_: string, code: string) => String.fromCharCode(Number.parseInt(code, 8));
  try {
    const lines = readFileSync("/proc/self/mounts", "utf8").split("\n");
    return lines.map((line) => (line.split(" ")[1] ?? "").replace(/\\([0-7]{3})/g, decodeOctal));
  } catch {
    return [];
  }
}

/**
 * True if the directory is setgid and group-writable. On each mount, Kubernetes' `fsGroup` adds
 * mode 2770 to every directory of a writable volume, and 0660 to every file.
 */
export function hasFsGroupMode(directory: string): boolean {
  return (statSync(directory).mode & (setgid | groupWrite)) === (setgid | groupWrite);
}

/**
 * True if the file has any of the `forbidden` permission bits. Allows the group write access that
 * `fsGroup` grants to this process's group. Always false on Windows, which uses ACLs instead.
 */
export function hasInsecureMode(
  path: string,
  { mode, gid }: { readonly mode: number; readonly gid: number },
  forbidden: number,
): boolean {
  const excess = mode & forbidden;
  if (!hasUnixModes() || excess === 0) return false;
  const isOwnGroup = process.getgroups?.().includes(gid);
  return !(excess === groupWrite && isOwnGroup && hasFsGroupMode(dirname(path)));
}
