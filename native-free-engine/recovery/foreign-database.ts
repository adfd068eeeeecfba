/**
 * Detects LevelDB and RocksDB directories. They use the same file names as Everwrite, but their
 * CURRENT file has no checksum. A damaged Everwrite CURRENT file could look the same, so the magic
 * bytes of the WAL and manifest files are checked too. A RocksDB blob directory has no CURRENT
 * file, and is detected by the header of its blob files.
 */

import { parseFileName, pathIn } from "../base/file-names.ts";
import { type Disk, readWholeFile } from "../env/disk.ts";
import { EngineError, hasCode, isBusyError } from "../errors.ts";
import { readCurrentText } from "../manifest/manifest.ts";
import { logMagic, manifestMagic } from "../wal/record.ts";

/** RocksDB's magic number and version. As a record header, these would give a length of 1 byte. */
const rocksDbBlobHeader = Buffer.from("378f240001000000", "hex");

/** Throws DIRECTORY_INVALID for a LevelDB or RocksDB directory. Read-only, so it needs no lock. */
export function rejectForeignDatabase(disk: Disk, directory: string): void {
  if (!isForeign(disk, directory)) return;
  throw new EngineError(
    "DIRECTORY_INVALID",
    `${directory} holds a LevelDB or RocksDB database and was not modified; to migrate from ` +
      'LevelDB, install classic-level and run "kvctl --db NEW_DIR import OLD_DIR"',
  );
}

function isForeign(disk: Disk, directory: string): boolean {
  const current = tryReadCurrent(disk, directory);
  if (current === undefined) return hasRocksDbBlobFile(disk, directory);
  if (!/^MANIFEST-\d+\r?\n$/.test(current)) return false;
  return !disk.listSync(directory).some((name) => hasEverwriteMagic(disk, directory, name));
}

/** Returns false after a read error, so that a broken database can still be destroyed. */
function hasRocksDbBlobFile(disk: Disk, directory: string): boolean {
  const header = (name: string) =>
    readWholeFile(disk, pathIn(directory, name), rocksDbBlobHeader.length);
  try {
    const names = disk.listSync(directory).filter((name) => parseFileName(name).kind === "blob");
    return names.some((name) => rocksDbBlobHeader.equals(header(name)));
  } catch (error) {
    rethrowIfBusy(error);
    return false;
  }
}

/** Returns undefined if CURRENT is unreadable, so that a broken database can still be destroyed. */
function tryReadCurrent(disk: Disk, directory: string): string | undefined {
  try {
    return readCurrentText(disk, directory);
  } catch (error) {
    rethrowIfBusy(error);
    return undefined;
  }
}

/** A busy file may be foreign, so the caller must wait for it. A denied one stays unreadable. */
function rethrowIfBusy(error: unknown): void {
  const cause = error instanceof EngineError ? error.cause : error;
  if (isBusyError(cause) && !hasCode(cause, "EACCES")) throw error;
}

function hasEverwriteMagic(disk: Disk, directory: string, name: string): boolean {
  const { kind } = parseFileName(name);
  if (kind !== "log" && kind !== "manifest") return false;
  const magic = readWholeFile(disk, pathIn(directory, name), logMagic.length);
  return [logMagic, manifestMagic].includes(Buffer.from(magic).toString("latin1"));
}
