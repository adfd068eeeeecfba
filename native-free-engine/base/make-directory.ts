/**
 * Creates a directory and its missing parents. Node's `recursive` option loops forever when mkdir
 * returns ENOENT although the parent exists, as it does under /proc.
 */
import { mkdirSync, statSync } from "node:fs";
import { dirname, resolve } from "node:path";

const stat = (path: string) => statSync(path, { throwIfNoEntry: false });

/** Returns the topmost directory that it created, if any. Throws the same errors as `mkdirSync`. */
export function makeDirectory(directory: string, mode = 0o777): string | undefined {
  const missing: string[] = [];
  let path = resolve(directory);
  for (; !stat(path) && path !== dirname(path); path = dirname(path)) missing.unshift(path);
  // The path already exists. `ensureDirectory` throws if the path is not a directory.
  if (missing.length === 0) ensureDirectory(path, mode);
  for (const missingPath of missing) ensureDirectory(missingPath, mode);
  return missing[0];
}

/** Creates one directory. Succeeds if another process has just created it. */
function ensureDirectory(path: string, mode: number): void {
  try {
    mkdirSync(path, { mode });
  } catch (error) {
    if (stat(path)?.isDirectory()) return;
    if (!stat(dirname(path))?.isFile()) throw error;
    // Windows reports ENOENT if the parent is a file.
    const message = `ENOTDIR: not a directory, mkdir '${path}'`;
    throw Object.assign(new Error(message), { code: "ENOTDIR", syscall: "mkdir", path });
  }
}
