/** Counts the bytes that an engine reads from an in-memory disk. */
import type { MemoryDisk } from "../support/memory-disk/disk.ts";

/** Counts the reads of the files that are opened after this call. */
export function countReads(disk: MemoryDisk): { bytes: number } {
  const counter = { bytes: 0 };
  const openSync = disk.openSync.bind(disk);
  disk.openSync = (path, mode) => {
    const file = openSync(path, mode);
    const [read, readSync] = [file.read.bind(file), file.readSync.bind(file)];
    file.read = (target, at, length, position) => {
      counter.bytes += length;
      return read(target, at, length, position);
    };
    file.readSync = (target, at, length, position) => {
      counter.bytes += length;
      return readSync(target, at, length, position);
    };
    return file;
  };
  return counter;
}
