/** File helpers for kvctl. Database files are accessed through the engine instead. */

import { existsSync, fstatSync, mkdtempSync, rmSync, type Stats, statSync } from "node:fs";
import { type FileHandle, open, readFile, rm, stat, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { messageOf } from "../../src/errors.ts";
import { hasInsecureMode } from "../../src/files/volumes.ts";
import { CommandError } from "./exit.ts";

const chunkBytes = 1 << 20;
const secretBytesMax = 64 << 10;

/** A file or standard input, open for reading. */
export interface Input {
  readonly chunks: AsyncIterable<Uint8Array>;
  /** Total size, if known in advance. */
  readonly totalBytes: number | undefined;
  /** Stops reading; otherwise a pipe that is still open would keep the process alive. */
  stop(): void;
}

/** Opens a file, or standard input for "-". Throws FILE if the file cannot be opened. */
export async function openInput(path: string): Promise<Input> {
  if (path === "-") {
    const { stdin } = process;
    const chunks = wrapReadErrors("standard input", stdin);
    return { chunks, totalBytes: undefined, stop: () => stdin.destroy() };
  }
  const file = await retry(() => open(path)).catch((error: unknown) => {
    throw readError(path, error);
  });
  const stat = await file.stat();
  if (stat.isDirectory()) {
    await file.close();
    throw new CommandError("FILE", `cannot read ${path}: it is a directory`);
  }
  const stream = file.createReadStream({ highWaterMark: chunkBytes });
  const totalBytes = stat.isFile() ? stat.size : undefined;
  return { chunks: wrapReadErrors(path, stream), totalBytes, stop: () => stream.destroy() };
}

/** True for a regular file. A path such as /dev/stdin may share its offset with `input`. */
export function canReopen(path: string, input: Input): boolean {
  return input.totalBytes !== undefined && !path.startsWith("/dev/");
}

/** Reads a whole file or standard input. Throws VALUE_TOO_LARGE after `bytesMax` bytes. */
export async function readAll(path: string, bytesMax: number): Promise<Uint8Array> {
  const { chunks, stop } = await openInput(path);
  const parts: Uint8Array[] = [];
  let bytes = 0;
  for await (const chunk of chunks) {
    parts.push(chunk);
    bytes += chunk.length;
    if (bytes <= bytesMax) continue;
    stop();
    const shown = path === "-" ? "standard input" : path;
    throw new CommandError("VALUE_TOO_LARGE", `${shown} is longer than ${bytesMax} bytes`);
  }
  return Buffer.concat(parts);
}

/** The size of standard input if it is a regular file, otherwise 0. */
export function stdinFileBytes(): number {
  const stat = fstatSync(0);
  // Return 0 for a file without disk blocks. Such files, as in sysfs, can overstate their size.
  return stat.isFile() && stat.blocks > 0 ? stat.size : 0;
}

type Decoder = (bytes: Buffer) => string;

export async function readText(path: string | URL, decode: Decoder = String): Promise<string> {
  try {
    return decode(await retry(() => readFile(path)));
  } catch (cause) {
    throw readError(String(path), cause);
  }
}

/** Reads a secret file. Throws if it is world-readable, or if other users can change it. */
export async function readSecret(path: string, decode: Decoder): Promise<string> {
  const file = await retry(() => open(path)).catch((error: unknown) => {
    throw readError(path, error);
  });
  try {
    const { mode, gid, size } = await file.stat();
    if (size > secretBytesMax) throw new Error(`file is larger than ${secretBytesMax} bytes`);
    if (hasInsecureMode(path, { mode, gid }, 0o026)) {
      const message = `secret file ${path} has insecure mode 0${(mode & 0o777).toString(8)}`;
      throw new CommandError("INSECURE_PERMISSIONS", `${message}; run chmod 600 ${path}`);
    }
    return decode(await file.readFile());
  } catch (error) {
    throw error instanceof CommandError ? error : readError(path, error);
  } finally {
    await file.close();
  }
}

/** False for "-", which means standard input, and for a path that cannot be accessed. */
export async function isDirectory(path: string): Promise<boolean> {
  return path !== "-" && (await stat(path).catch(() => undefined))?.isDirectory() === true;
}

export const exists: (path: string) => boolean = existsSync;

/** Creates the directory and any missing parents, with mode 0700. */
export async function makePrivateDirectory(path: string): Promise<void> {
  const { makeDirectory } = await import("../../native-free-engine/base/make-directory.ts");
  try {
    makeDirectory(path, 0o700);
  } catch (cause) {
    throw writeError(path, cause);
  }
}

/** Creates a file, or fails if it exists. Sets `mode` at creation, so secrets are never exposed. */
export async function writeNewFile(path: string, content: string, mode: number): Promise<void> {
  try {
    await writeFile(path, content, { mode, flag: "wx" });
  } catch (cause) {
    throw writeError(path, cause);
  }
}

/** Replaces the file atomically, after syncing the new content. Follows symbolic links. */
export async function writeSecret(path: string, content: string): Promise<void> {
  const { replaceFile } = await import("./replace-file.ts");
  await replaceFile(path, async (file) => {
    const old = statSync(path, { throwIfNoEntry: false });
    if (old !== undefined) await copyAccess(old, file);
    await file.writeFile(content);
  });
}

/**
 * Preserves the owner, the group and its read permission. Otherwise a node that runs as another user
 * could fail to reload a token file, and would keep accepting revoked tokens. Changes only what
 * differs, because a file system with fixed owners and modes may refuse the calls.
 */
async function copyAccess(old: Stats, file: FileHandle): Promise<void> {
  const created = await file.stat();
  if ((old.mode & 0o040) !== 0) {
    if (created.gid !== old.gid) await file.chown(-1, old.gid);
    if ((created.mode & 0o040) === 0) await file.chmod(0o640);
  }
  // Only root can give a file to another user.
  if (created.uid === 0 && (old.uid !== 0 || old.gid !== created.gid))
    await file.chown(old.uid, old.gid);
}

/** Loads the retries on first use, to keep them out of kvctl's startup. */
async function retry<T>(call: () => Promise<T>): Promise<T> {
  return (await import("../../src/files/busy-files.ts")).retryFileCall(call);
}

export function removeFile(path: string): Promise<void> {
  return retry(() => rm(path, { force: true }));
}

export function makeTempDirectory(): { readonly path: string; remove(): void } {
  const path = mkdtempSync(join(tmpdir(), "everwrite-"));
  return { path, remove: () => rmSync(path, { recursive: true, force: true, maxRetries: 3 }) };
}

/** Adds the file name to read errors. */
async function* wrapReadErrors(name: string, chunks: Input["chunks"]): Input["chunks"] {
  try {
    yield* chunks;
  } catch (error) {
    throw readError(name, error);
  }
}

export function readError(name: string, cause: unknown): CommandError {
  return new CommandError("FILE", `cannot read ${name}: ${messageOf(cause)}`, { cause });
}

export function writeError(name: string, cause: unknown): CommandError {
  const code = (cause as NodeJS.ErrnoException).code === "EEXIST" ? "FILE_EXISTS" : "FILE";
  return new CommandError(code, `cannot write ${name}: ${messageOf(cause)}`, { cause });
}
