/**
 * Wraps a Disk so that after one failed directory sync, all later syncs of that directory fail
 * until the database is reopened or the directory is recreated. The failure may have lost any
 * pending directory entry, even if a later sync succeeds. For example, a compaction's failed sync
 * may have lost the entry of a new WAL file.
 */

import { errorMessage } from "../errors.ts";
import { type Disk, forwardingDisk } from "./disk.ts";

export function withDirectorySyncGuard(disk: Disk): Disk {
  const failures = new Map<string, unknown>();
  const throwIfFailed = (directory: string): void => {
    const cause = failures.get(directory);
    if (cause === undefined) return;
    const message = `EIO: an earlier sync of ${directory} failed: ${errorMessage(cause)}`;
    throw Object.assign(new Error(message, { cause }), { code: "EIO", syscall: "fsync" });
  };
  const recordFailure = (directory: string, error: unknown): never => {
    failures.set(directory, error);
    throw error;
  };
  return {
    ...forwardingDisk(disk),
    syncDirectorySync(directory) {
      throwIfFailed(directory);
      try {
        disk.syncDirectorySync(directory);
      } catch (error) {
        recordFailure(directory, error);
      }
    },
    async syncDirectory(directory) {
      throwIfFailed(directory);
      await disk.syncDirectory(directory).catch((error) => recordFailure(directory, error));
      // A concurrent sync may have failed in the meantime, which invalidates this one.
      throwIfFailed(directory);
    },
    makeDirectorySync(directory) {
      disk.makeDirectorySync(directory);
      // An empty directory has no entries that the failed sync could have lost.
      if (failures.has(directory) && disk.listSync(directory).length === 0) {
        failures.delete(directory);
      }
    },
  };
}
