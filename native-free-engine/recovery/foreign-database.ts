/**
 * Databases of LevelDB, or of RocksDB, its descendant: their files have the names of ours, and to
 * whoever takes them for ours all of them are damaged. Their CURRENT is the name of a manifest and
 * a newline, without the checksum that ours has. One of ours that was damaged so as to read like
 * that is told by the magic of its other files.
 */

import { parseFileName, pathIn } from "../base/file-names.ts";
import { type Disk, readFullySync } from "../env/disk.ts";
import { EngineError } from "../errors.ts";
import { currentText } from "../manifest/manifest.ts";
import { logMagic, manifestMagic } from "../wal/record.ts";

/** Throws where the directory is theirs. Changes nothing, so it can come before the lock. */
export function refuseLevelDb(disk: Disk, directory: string): void {
  if (!isLevelDb(disk, directory)) return;
  throw new EngineError(
    "DIRECTORY_INVALID",
    `${directory} holds a database of LevelDB or RocksDB, which is left as it is: open it with ` +
      "classic-level, or what else wrote it, and copy it into a new directory with an iterator",
  );
}

function isLevelDb(disk: Disk, directory: string): boolean {
  const isTheirs = /^MANIFEST-\d+\n$/.test(readableCurrent(disk, directory) ?? "");
  return isTheirs && !disk.listSync(directory).some((name) => isOurs(disk, directory, name));
}

/** Where it cannot be read, whoever needs it will say so; to remove a database, nobody does. */
function readableCurrent(disk: Disk, directory: string): string | undefined {
  try {
    return currentText(disk, directory);
  } catch {
    return undefined;
  }
}

function isOurs(disk: Disk, directory: string, name: string): boolean {
  const { kind } = parseFileName(name);
  if (kind !== "log" && kind !== "manifest") return false;
  const file = disk.openSync(pathIn(directory, name), "read");
  try {
    const bytes = new Uint8Array(logMagic.length);
    readFullySync(file, bytes, 0, bytes.length, 0);
    return [logMagic, manifestMagic].includes(Buffer.from(bytes).toString("latin1"));
  } finally {
    file.closeSync();
  }
}
