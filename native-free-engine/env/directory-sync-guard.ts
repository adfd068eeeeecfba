/**
 * Wraps a Disk so that after one failed directory sync, all later syncs of that directory fail
 * until the database is reopened or the directory is recreated. The failure may have lost any
 * pending directory entry, even if a later sync succeeds. For example, a compaction's failed sync
 * may have lost the entry of a new WAL file.
 */
import { type Disk, forwardTo } from "./disk.ts";

export function withFinalSyncs(disk: Disk): Disk {
  const failures = new Map<string, unknown>();
  const check = (directory: string): void => {
    const cause = failures.get(directory);
    if (cause === undefined) return;
    const said = cause instanceof Error ? cause.message : String(cause);
    const error = new Error(`EIO: an earlier sync of ${directory} failed: ${said}`, { cause });
    throw Object.assign(error, { code: "EIO", syscall: "fsync" });
  };
  const remember = (directory: string, error: unknown): never => {
    failures.set(directory, error);
    throw error;
  };
  return {
    ...forwardTo(disk),
    syncDirectorySync(directory) {
      check(directory);
      try {
        disk.syncDirectorySync(directory);
      } catch (error) {
        remember(directory, error);
      }
    },
    async syncDirectory(directory) {
      check(directory);
      await disk.syncDirectory(directory).catch((error) => remember(directory, error));
      // A concurrent sync may have failed in the meantime, which invalidates this one.
      check(directory);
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
