/** Writes a backup file: its signature, the compressed text and a checksum. */

import { createHash } from "node:crypto";
import { type FileHandle, link, lstat, rename } from "node:fs/promises";
import { dirname } from "node:path";
import { pipeline } from "node:stream/promises";
import { constants, createGzip } from "node:zlib";
import { nodeDisk } from "../../native-free-engine/env/node-disk.ts";
import { retryFileCall } from "../../src/files/busy-files.ts";
import { replaceFile } from "../cli/replace-file.ts";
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
  let keptAs: string | undefined;
  const keepOld = async (destination: string): Promise<void> => {
    const mustKeep = await keepsOld();
    signal.throwIfAborted();
    if (mustKeep) keptAs = await keepFile(destination);
  };
  const bytes = await replaceFile(path, (file) => writeContents(file, text, signal), keepOld);
  return { bytes, keptAs };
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
      await retryFileCall(() => rename(path, name));
    }
    await nodeDisk().syncDirectory(dirname(path));
    return name;
  }
}

async function writeContents(file: FileHandle, text: AsyncIterable<string>, signal: AbortSignal) {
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
  return (await file.stat()).size;
}
