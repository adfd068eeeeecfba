/**
 * A `Disk` that reads the files of another disk and discards every change. An engine on it must keep
 * its writes in memtables, so the free space is a limit on their memory.
 */
import { parseFileName } from "../base/file-names.ts";
import { type Disk, type DiskFile, forwardingDisk } from "./disk.ts";

export interface DiscardingDisk extends Disk {
  /** The total size of the WALs that were written. */
  logBytes(): number;
}

export function discardingDisk(disk: Disk, capacityBytes: number): DiscardingDisk {
  let logBytes = 0;
  const ignore = (): void => {};
  const resolve = (): Promise<void> => Promise.resolve();
  return {
    ...forwardingDisk(disk),
    openSync(path, mode) {
      if (mode === "read") return disk.openSync(path, mode);
      const isLog = parseFileName(path.slice(path.lastIndexOf("/") + 1)).kind === "log";
      return discardingFile((bytes) => {
        if (isLog) logBytes += bytes;
      });
    },
    makeDirectorySync: ignore,
    renameSync: ignore,
    link: resolve,
    removeSync: ignore,
    remove: resolve,
    removeDirectorySync: ignore,
    syncDirectorySync: ignore,
    syncDirectory: resolve,
    freeBytes: async () => Math.max(0, capacityBytes - logBytes),
    lock: async () => ({ release: resolve }),
    logBytes: () => logBytes,
  };
}

function discardingFile(onGrowth: (bytes: number) => void): DiskFile {
  let size = 0;
  const write: DiskFile["writeSync"] = (_source, _at, length, position) => {
    const growth = Math.max(0, position + length - size);
    size += growth;
    onGrowth(growth);
    return length;
  };
  return {
    readSync: () => 0,
    read: async () => 0,
    writeSync: write,
    write: async (...args) => write(...args),
    syncSync() {},
    async sync() {},
    bytesSync: () => size,
    closeSync() {},
  };
}
