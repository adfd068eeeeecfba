/**
 * Detects LevelDB and RocksDB directories. They use the same file names as Everwrite, but their
 * CURRENT file has no checksum. A damaged Everwrite CURRENT file could look the same, so the magic
 * bytes of the WAL and manifest files are checked too.
 */

import { parseFileName, pathIn } from "../base/file-names.ts";
import { type Disk, readWholeFile } from "../env/disk.ts";
import { EngineError } from "../errors.ts";
import { readCurrentText } from "../manifest/manifest.ts";
import { logMagic, manifestMagic } from "../wal/record.ts";

/** Throws DIRECTORY_INVALID for a LevelDB or RocksDB directory. Read-only, so it needs no lock. */
export function rejectForeignDatabase(disk: Disk, directory: string): void {
  if (!/^MANIFEST-\d+\n$/.test(tryReadCurrent(disk, directory) ?? "")) return;
  if (disk.listSync(directory).some((name) => hasEverwriteMagic(disk, directory, name))) return;
  throw new EngineError(
    "DIRECTORY_INVALID",
    `${directory} holds a LevelDB or RocksDB database and was not modified; to migrate from ` +
      'LevelDB, install classic-level and run "kvctl --db NEW_DIR import OLD_DIR"',
  );
}

/** Returns undefined if CURRENT is unreadable, so that a broken database can still be destroyed. */
function tryReadCurrent(disk: Disk, directory: string): string | undefined {
  try {
    return readCurrentText(disk, directory);
  } catch {
    return undefined;
  }
}

function hasEverwriteMagic(disk: Disk, directory: string, name: string): boolean {
  const { kind } = parseFileName(name);
  if (kind !== "log" && kind !== "manifest") return false;
  const magic = readWholeFile(disk, pathIn(directory, name), logMagic.length);
  return [logMagic, manifestMagic].includes(Buffer.from(magic).toString("latin1"));
}
