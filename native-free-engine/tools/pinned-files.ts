/** Keeps files open, so that they stay readable if a running engine deletes them. */
import { DescriptorCache } from "../env/descriptor-cache.ts";
import { type Disk, type DiskFile, forwardingDisk } from "../env/disk.ts";

/** Above this number, the least recently used files are closed and later opened again by name. */
const descriptorsMax = 1000;

/** Opens `paths`, then calls `use` with a disk that reads them through those descriptors. */
export function withPinnedFiles<T>(
  disk: Disk,
  paths: readonly string[],
  use: (disk: Disk) => T,
): T {
  const cache = new DescriptorCache(disk, { elapsed: () => 0 }, descriptorsMax);
  const pinned = new Map<string, DiskFile>();
  for (const path of paths) {
    try {
      pinned.set(path, cache.openSync(path, "read"));
    } catch {
      // `use` gets the same error when it opens the file.
    }
  }
  try {
    return use({
      ...forwardingDisk(disk),
      openSync: (path, mode) => {
        const file = pinned.get(path);
        return file === undefined ? cache.openSync(path, mode) : { ...file, closeSync: () => {} };
      },
    });
  } finally {
    for (const file of pinned.values()) file.closeSync();
  }
}
