/** Writes a file under a temporary name, and renames it once it is complete and durable. */

import { rmSync } from "node:fs";
import { type FileHandle, open, realpath, rename, rm, stat } from "node:fs/promises";
import { dirname } from "node:path";
import { nodeDisk } from "../../native-free-engine/env/node-disk.ts";
import { retryFileCall } from "../../src/files/busy-files.ts";
import { CommandError } from "./exit.ts";
import { newPartialPath, removeStalePartials } from "./partial-files.ts";

/** Creates or replaces a file, with mode 0600. A failure or an exit leaves the old file in place. */
export async function replaceFile<T>(
  path: string,
  write: (file: FileHandle) => Promise<T>,
  beforeRename?: (destination: string) => Promise<void>,
): Promise<T> {
  // Replace the target of a symbolic link, not the link.
  const destination = await realpath(path).catch(() => path);
  const existing = await stat(destination).catch(() => undefined);
  if (existing?.isFile() === false) {
    throw new CommandError("FILE", `cannot write ${path}: it is not a regular file`);
  }
  // The new file may need their disk space.
  await removeStalePartials(destination);
  const temporary = await newPartialPath(destination);
  const removeTemporary = (): void => {
    try {
      rmSync(temporary);
    } catch {
      // Report the original error even if the cleanup fails too.
    }
  };
  process.on("exit", removeTemporary);
  try {
    const result = await writeAndSync(temporary, write);
    await beforeRename?.(destination);
    await retryFileCall(() => rename(temporary, destination));
    await nodeDisk().syncDirectory(dirname(destination));
    return result;
  } catch (cause) {
    await retryFileCall(() => rm(temporary)).catch(() => undefined);
    if (!(cause instanceof Error && "syscall" in cause)) throw cause;
    throw new CommandError("FILE", `cannot write ${path}: ${cause.message}`, { cause });
  } finally {
    process.off("exit", removeTemporary);
  }
}

async function writeAndSync<T>(path: string, write: (file: FileHandle) => Promise<T>): Promise<T> {
  const file = await open(path, "wx", 0o600);
  try {
    const result = await write(file);
    await file.sync();
    return result;
  } finally {
    await file.close();
  }
}
