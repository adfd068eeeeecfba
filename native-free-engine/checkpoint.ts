/**
 * A checkpoint: a consistent copy that is a database of its own. Tables never change, so they get
 * a second name; what is in memory is written out as the logs that it is the image of. Writers go
 * on meanwhile: the copy is of the moment at which the active segment was sealed.
 */

import {
  currentName,
  logName,
  manifestName,
  pathIn,
  tableName,
  temporarySuffix,
} from "./base/file-names.ts";
import type { EngineParts } from "./components.ts";
import { type Disk, writeFullySync } from "./env/disk.ts";
import { EngineError } from "./errors.ts";
import { ManifestWriter, switchCurrent } from "./manifest/manifest.ts";
import type { Version } from "./manifest/version.ts";

/** Bytes of a log written between two turns of the loop. */
const sliceBytes = 1 << 20;

/** Makes the copy in a directory that is absent or empty. */
export async function checkpoint(parts: EngineParts, directory: string): Promise<void> {
  const { disk, tree, commit, segments } = parts;
  // Nothing may come between: a write of the same tick would be cut in two by the seal.
  while (!commit.flushGroup()) await commit.settled();
  if (commit.failure !== undefined) throw commit.failure;
  // Nor from here to the first name in it: another copy would take the directory for empty, too.
  const isThere = disk.existsSync(directory);
  if (isThere && !disk.isEmptySync(directory)) throw notEmpty(directory);
  if (tree.active.memtable.keyCount > 0 && !segments.sealActive(0)) throw commit.failure;
  const view = tree.view();
  const claimed: string[] = [];
  const claim = (name: string): string => {
    const path = pathIn(directory, name);
    if (disk.existsSync(path)) throw notEmpty(directory);
    claimed.push(path);
    return path;
  };
  try {
    disk.makeDirectorySync(directory);
    await copyInto(parts, { directory, version: view.set.version, claim });
  } catch (error) {
    discard(disk, claimed, isThere ? undefined : directory);
    throw error;
  } finally {
    view.release();
  }
}

interface Target {
  readonly directory: string;
  readonly version: Version;
  /** The path of a file to be made. What has that name from then on is this copy's. */
  readonly claim: (name: string) => string;
}

async function copyInto(parts: EngineParts, { directory, version, claim }: Target): Promise<void> {
  const { disk, tree, identity, takeNumber } = parts;
  const sealed = [...tree.sealed].reverse().map((segment) => segment.memtable);
  const start = sealed[0] ?? tree.active.memtable;
  for (const table of version.levels.flat()) {
    const name = tableName(table.number);
    disk.linkSync(pathIn(parts.directory, name), claim(name));
  }
  for (const { logNumber, arena, end } of sealed) {
    await writeLog(parts, claim(logName(logNumber)), arena, end);
  }
  const number = takeNumber();
  claim(manifestName(number));
  const manifest = await ManifestWriter.create({
    disk,
    directory,
    number,
    state: {
      ...identity,
      version,
      nextFile: number + 1,
      lastSequence: start.firstSequence,
      logNumber: start.logNumber,
      sealedLogs: sealed.map((memtable) => ({ number: memtable.logNumber, end: memtable.end })),
    },
  });
  manifest.close();
  claim(currentName + temporarySuffix);
  claim(currentName);
  await switchCurrent(disk, directory, number);
}

function notEmpty(directory: string): EngineError {
  return new EngineError("DIRECTORY_INVALID", `${directory} is not empty; name a new directory`);
}

/**
 * Takes away what a copy that failed has made, so that it can be tried again under the same name.
 * CURRENT, the last, goes first: without it the rest is no database.
 */
function discard(disk: Disk, claimed: readonly string[], directory: string | undefined): void {
  try {
    for (const path of [...claimed].reverse()) if (disk.existsSync(path)) disk.removeSync(path);
    if (directory !== undefined) disk.removeDirectorySync(directory);
  } catch {
    // A disk that takes nothing away either: why the copy failed is what the caller must know.
  }
}

async function writeLog(
  parts: EngineParts,
  path: string,
  arena: Uint8Array,
  end: number,
): Promise<void> {
  const file = parts.disk.openSync(path, "create");
  try {
    for (let at = 0; at < end; at += sliceBytes) {
      writeFullySync(file, arena, at, Math.min(sliceBytes, end - at), at);
      await parts.clock.sleep(0);
    }
    await file.sync();
  } finally {
    file.closeSync();
  }
}
