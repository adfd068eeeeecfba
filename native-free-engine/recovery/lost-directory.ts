/** Keeps hard links to the tables and blob files that online repair removes from the database. */
import { parseFileName, pathIn } from "../base/file-names.ts";
import { type Disk, tryRemove } from "../env/disk.ts";

/** Subdirectory that holds damaged files. No read of the database uses them. */
export const lostDirectory = "lost";
/**
 * Marks an intact file that is kept only until the repair ends: a table that was rewritten without
 * the keys that a damaged table may have hidden, or a blob file that a table in `lost/` refers to.
 */
export const trimmedSuffix = ".trimmed";

/** Links files into `lost/`, except those that are missing or already there. */
export async function preserveFiles(
  disk: Disk,
  directory: string,
  names: readonly string[],
  suffix = "",
): Promise<void> {
  const lost = pathIn(directory, lostDirectory);
  // Unlike `existsSync`, a listing throws on an I/O error instead of reporting a file as missing.
  const existing = new Set(disk.listSync(directory));
  const sources = names.filter((name) => existing.has(name));
  if (sources.length === 0) return;
  disk.makeDirectorySync(lost);
  for (const name of sources) {
    const target = pathIn(lost, name + suffix);
    if (!disk.existsSync(target)) await disk.link(pathIn(directory, name), target);
  }
  disk.syncDirectorySync(lost);
}

/** See repair/quarantine-checkpoint.ts. */
export function quarantineCheckpointPath(directory: string): string {
  return pathIn(pathIn(directory, lostDirectory), "checkpoint");
}

/** Moves files that the operator has put back to the quarantine's checkpoint, if there is one. */
export function keepReturnedFiles(disk: Disk, directory: string, names: readonly string[]): void {
  const checkpoint = quarantineCheckpointPath(directory);
  if (names.length === 0 || !disk.existsSync(checkpoint)) return;
  for (const name of names) {
    const path = pathIn(directory, name);
    if (disk.existsSync(path)) disk.renameSync(path, pathIn(checkpoint, name));
  }
  disk.syncDirectorySync(checkpoint);
}

export function removeTrimmedFiles(disk: Disk, directory: string): void {
  const lost = pathIn(directory, lostDirectory);
  if (!disk.existsSync(lost)) return;
  for (const name of disk.listSync(lost)) {
    const { number } = parseFileName(name.slice(0, -trimmedSuffix.length));
    if (name.endsWith(trimmedSuffix) && number > 0) tryRemove(disk, pathIn(lost, name));
  }
}
