/** Keeps hard links to the tables that online repair removes from the database. */
import { pathIn, tableName, tablePath } from "../base/file-names.ts";
import { type Disk, tryRemove } from "../env/disk.ts";

/** Subdirectory that holds damaged files. The engine never reads them. */
export const lostDirectory = "lost";
/** Marks an intact table that was rewritten without the keys that a damaged table may have hidden. */
export const trimmedSuffix = ".trimmed";

/** Links the table into `lost/`, unless it is missing or already there. */
export async function preserveTable(disk: Disk, directory: string, number: number, suffix = "") {
  const lost = pathIn(directory, lostDirectory);
  const source = tablePath(directory, number);
  const target = pathIn(lost, tableName(number) + suffix);
  // Unlike `existsSync`, a listing throws on an I/O error instead of reporting the table as missing.
  if (!disk.listSync(directory).includes(tableName(number)) || disk.existsSync(target)) return;
  disk.makeDirectorySync(lost);
  await disk.link(source, target);
  disk.syncDirectorySync(lost);
}

export function removeTrimmedTables(disk: Disk, directory: string): void {
  const lost = pathIn(directory, lostDirectory);
  if (!disk.existsSync(lost)) return;
  for (const name of disk.listSync(lost)) {
    if (name.endsWith(trimmedSuffix)) tryRemove(disk, pathIn(lost, name));
  }
}
