/**
 * Reads a table for quarantine. Quarantine drops the keys of every unreadable block, so this module
 * must not mistake a temporary read error for a bad sector or a missing file.
 */
import { type Disk, type DiskFile, readFully } from "../env/disk.ts";
import { EngineError, hasCode } from "../errors.ts";

const sectorBytes = 4096;
/** EIO must persist for 15 s. Each delay is short, because shutdown waits for it. */
const retriesMax = 15;
const retryDelayMs = 1_000;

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
    for (let retry = 0; retry < retriesMax; retry++) {
      if (await tryRead(file, bytes, 0)) return bytes;
      await pause(retryDelayMs);
    }
    const bytesRead = await readGoodSectors(file, bytes, 0);
    if (bytesRead > 0 || bytes.length <= sectorBytes) return bytes;
    const remedy = "check the disk, or delete the file to refill its keys from replicas";
    throw new EngineError("IO", `no sector of ${path} is readable; ${remedy}`);
  } finally {
    file.closeSync();
  }
}

/** Bisects the range to skip its bad sectors. Returns the number of bytes read. */
async function readGoodSectors(file: DiskFile, target: Uint8Array, at: number): Promise<number> {
  if (await tryRead(file, target, at)) return target.length;
  if (target.length <= sectorBytes) return 0;
  const half = Math.ceil(target.length / 2 / sectorBytes) * sectorBytes;
  const first = await readGoodSectors(file, target.subarray(0, half), at);
  return first + (await readGoodSectors(file, target.subarray(half), at + half));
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
