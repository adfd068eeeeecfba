/**
 * Reads files for quarantine. Quarantine drops the keys of every unreadable block or blob record, so
 * this module must not mistake a temporary read error for a bad sector or a missing file.
 */
import { type Disk, type DiskFile, readFully } from "../env/disk.ts";
import { EngineError, hasCode } from "../errors.ts";

const sectorBytes = 4096;
const chunkBytes = 256 * sectorBytes;
/** EIO must persist for 15 s. Each delay is short, because shutdown waits for it. */
const retriesMax = 15;
const retryDelayMs = 1_000;

export interface BadSectors {
  /** Whether a byte range of the file includes a bad sector. */
  overlap(offset: number, length: number): boolean;
}

/** Bad sectors read as zeros, and a missing file is empty. Rejects on any other error. */
export async function readDamagedTable(
  disk: Disk,
  path: string,
  pause: (ms: number) => Promise<void>,
): Promise<Uint8Array> {
  let file: DiskFile;
  try {
    file = disk.openSync(path, "read");
  } catch (error) {
    if (hasCode(error, "ENOENT")) return new Uint8Array(0);
    throw error;
  }
  try {
    const bytes = new Uint8Array(file.bytesSync());
    await readGoodSectors(file, path, pause, (at, length) => bytes.subarray(at, at + length));
    return bytes;
  } finally {
    file.closeSync();
  }
}

/** Reads a whole file, 1 MiB at a time. Rejects on any error other than a bad sector. */
export async function findBadSectors(
  disk: Disk,
  path: string,
  pause: (ms: number) => Promise<void>,
): Promise<BadSectors> {
  const file = disk.openSync(path, "read");
  try {
    const buffer = new Uint8Array(chunkBytes);
    const bad = await readGoodSectors(file, path, pause, (_, length) => buffer.subarray(0, length));
    return {
      overlap(offset, length) {
        for (let at = offset - (offset % sectorBytes); at < offset + length; at += sectorBytes)
          if (bad.has(at)) return true;
        return false;
      },
    };
  } finally {
    file.closeSync();
  }
}

/** Reads each range into the buffer that `targetFor` returns. Returns the bad sectors' offsets. */
async function readGoodSectors(
  file: DiskFile,
  path: string,
  pause: (ms: number) => Promise<void>,
  targetFor: (at: number, length: number) => Uint8Array,
): Promise<ReadonlySet<number>> {
  const bytes = file.bytesSync();
  const chunkAt = (at: number) => targetFor(at, Math.min(chunkBytes, bytes - at));
  const chunkCount = Math.ceil(bytes / chunkBytes);
  const unread = new Set(Array.from({ length: chunkCount }, (_, i) => i * chunkBytes));
  for (let retry = 0; retry < retriesMax && unread.size > 0; retry++) {
    for (const at of unread) if (await tryRead(file, chunkAt(at), at)) unread.delete(at);
    if (unread.size > 0) await pause(retryDelayMs);
  }
  const bad = new Set<number>();
  for (const at of unread) await bisect(file, chunkAt(at), at, bad);
  if (bytes <= sectorBytes || bad.size * sectorBytes < bytes) return bad;
  const remedy = "check the disk, or delete the file to refill its keys from replicas";
  throw new EngineError("IO", `no sector of ${path} is readable; ${remedy}`);
}

/** Reads the good sectors of a range, and adds the offsets of the others to `bad`. */
async function bisect(
  file: DiskFile,
  target: Uint8Array,
  at: number,
  bad: Set<number>,
): Promise<void> {
  if (await tryRead(file, target, at)) return;
  if (target.length <= sectorBytes) {
    bad.add(at);
    return;
  }
  const half = Math.ceil(target.length / 2 / sectorBytes) * sectorBytes;
  await bisect(file, target.subarray(0, half), at, bad);
  await bisect(file, target.subarray(half), at + half, bad);
}

/** Returns false on EIO. */
async function tryRead(file: DiskFile, target: Uint8Array, at: number): Promise<boolean> {
  try {
    await readFully(file, target, target.length, at);
    return true;
  } catch (error) {
    if (hasCode(error, "EIO")) return false;
    throw error;
  }
}
