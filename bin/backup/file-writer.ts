/** Writes a backup file under a temporary name, and renames it once it is complete and durable. */

import { createHash, randomBytes } from "node:crypto";
import { link, lstat, open, realpath, rename, rm, stat } from "node:fs/promises";
import { dirname } from "node:path";
import { pipeline } from "node:stream/promises";
import { constants, createGzip } from "node:zlib";
import { CommandError } from "../cli/exit.ts";
import { checksumAlgorithm, signature } from "./format.ts";

/** Compression limits a backup's rate, and each output chunk costs two thread pool tasks. */
const gzipOptions = { level: constants.Z_BEST_SPEED, chunkSize: 128 << 10 };

/**
 * Compresses `text` into the file. A failure leaves the old file in place. `keepsOld` is called once
 * the new file is complete; if it returns true, the old file gets the name `keptAs`.
 */
export async function writeBackupFile(
  path: string,
  text: AsyncIterable<string>,
  keepsOld: () => Promise<boolean>,
  signal: AbortSignal,
): Promise<{ bytes: number; keptAs: string | undefined }> {
  // Replace the target of a symbolic link, not the link.
  const destination = await realpath(path).catch(() => path);
  const existing = await stat(destination).catch(() => undefined);
  if (existing?.isFile() === false) {
    throw new CommandError("FILE", `cannot write ${path}: it is not a regular file`);
  }
  const temporary = `${destination}.${randomBytes(4).toString("hex")}.partial`;
  try {
    const bytes = await writeContents(temporary, text, signal);
    const mustKeep = await keepsOld();
    signal.throwIfAborted();
    const keptAs = mustKeep ? await keepFile(destination) : undefined;
    await rename(temporary, destination);
    await syncDirectory(dirname(destination));
    return { bytes, keptAs };
  } catch (cause) {
    // Report the original error even if the cleanup fails too.
    await rm(temporary, { force: true }).catch(() => undefined);
    if (!(cause instanceof Error && "syscall" in cause)) throw cause;
    throw new CommandError("FILE", `cannot write ${path}: ${cause.message}`, { cause });
  }
}

/** Gives the file the first unused name of PATH.1.old, PATH.2.old and so on, and returns that name. */
async function keepFile(path: string): Promise<string> {
  for (let number = 1; ; number++) {
    const name = `${path}.${number}.old`;
    try {
      // Unlike a rename, a hard link never replaces a file, and `path` exists throughout.
      await link(path, name);
    } catch {
      if (await lstat(name).catch(() => undefined)) continue;
      // Some file systems have no hard links.
      await rename(path, name);
    }
    await syncDirectory(dirname(path));
    return name;
  }
}

async function writeContents(path: string, text: AsyncIterable<string>, signal: AbortSignal) {
  const file = await open(path, "ax", 0o600);
  try {
    const hash = createHash(checksumAlgorithm).update(signature);
    await file.appendFile(signature);
    const append = async (chunks: AsyncIterable<Buffer>): Promise<void> => {
      for await (const chunk of chunks) {
        hash.update(chunk);
        await file.appendFile(chunk);
      }
    };
    await pipeline(text, createGzip(gzipOptions), append, { signal });
    await file.appendFile(hash.digest());
    await file.sync();
    return (await file.stat()).size;
  } finally {
    await file.close();
  }
}

async function syncDirectory(path: string): Promise<void> {
  // Windows cannot fsync a directory.
  if (process.platform === "win32") return;
  const directory = await open(path);
  await directory.sync().finally(() => directory.close());
}
