/**
 * Separates a database's numbered files from unrelated files with such names. Recovery, salvage and
 * destroy read and delete only the former. The rules: docs/formats/engine.md.
 */

import { logName, manifestName, parseFileName } from "../base/file-names.ts";
import type { Disk } from "../env/disk.ts";
import { hasCode, isError, isResourceShortage, isTransientError } from "../errors.ts";
import { type FileEvidence, readFileEvidence } from "../manifest/file-evidence.ts";
import { readCurrent, readManifest } from "../manifest/manifest.ts";
import { liveFiles, type ManifestState, type UnfinishedFiles } from "../manifest/version.ts";

/** Jobs reserve file numbers that the manifest records only with its next edit. */
const unrecordedNumbersMax = 10_000;

export interface DirectoryFiles {
  /** The names of the database's tables, blob files, WALs and manifests. */
  readonly fileNames: readonly string[];
  /** The numbers of the unrelated files that could pass for torn database files. */
  readonly ambiguousNumbers: readonly number[];
  /** The numbers of all unrelated files. */
  readonly unrelatedNumbers: ReadonlySet<number>;
}

/** `manifestNumber` is the manifest that CURRENT names, and `state` its content if it is readable. */
export function classifyFiles(
  disk: Disk,
  directory: string,
  names: readonly string[],
  manifestNumber?: number,
  state?: ManifestState,
): DirectoryFiles {
  const listed = new Set([
    ...(manifestNumber === undefined ? [] : [manifestName(manifestNumber)]),
    ...(state === undefined ? [] : liveFiles(state.version).map(({ name }) => name)),
    ...(state?.sealedLogs ?? []).map(({ number }) => logName(number)),
  ]);
  const fileNames: string[] = [];
  const ambiguousNumbers: number[] = [];
  const unrelatedNumbers = new Set<number>();
  for (const name of names) {
    const { kind, number } = parseFileName(name);
    // The engine writes no numbered temporary files.
    if (number === 0 || kind === "temporary") continue;
    const evidence = listed.has(name) ? "checksum" : evidenceOf(disk, directory, name, state);
    if (isOwn(evidence, number, state)) fileNames.push(name);
    else {
      unrelatedNumbers.add(number);
      if (evidence !== "none") ambiguousNumbers.push(number);
    }
  }
  return { fileNames, ambiguousNumbers, unrelatedNumbers };
}

/** Lists the numbered files of a database whose CURRENT or manifest may be missing or damaged. */
export function listOwnFiles(disk: Disk, directory: string): readonly string[] {
  const names = disk.listSync(directory);
  let number: number | undefined;
  let state: ManifestState | undefined;
  try {
    const current = readCurrent(disk, directory);
    number = current.kind === "ok" ? current.number : undefined;
    const found = number === undefined ? undefined : readManifest(disk, directory, number);
    state = found?.kind === "ok" ? found.state : undefined;
  } catch (error) {
    if (isTransientError(error) && !isDenied(error)) throw error;
  }
  return classifyFiles(disk, directory, names, number, state).fileNames;
}

/** Returns the files that a crash may tear from this open until the next clean close. */
export function unfinishedFilesOf(state: ManifestState, files: DirectoryFiles): UnfinishedFiles {
  // The torn files of an earlier crash can outlast this recovery, if it crashes too.
  const from = state.unfinishedFiles?.from ?? state.nextFile;
  return { from, except: files.ambiguousNumbers.filter((number) => number >= from) };
}

function isOwn(evidence: FileEvidence, number: number, state?: ManifestState): boolean {
  if (evidence === "checksum" || evidence === "none") return evidence === "checksum";
  if (state === undefined) return evidence === "layout";
  const { unfinishedFiles } = state;
  if (unfinishedFiles === undefined || !mayBeAllocated(number, state)) return false;
  return number >= unfinishedFiles.from && !unfinishedFiles.except.includes(number);
}

function mayBeAllocated(number: number, state?: ManifestState): boolean {
  return state === undefined || number < state.nextFile + unrecordedNumbersMax;
}

function evidenceOf(
  disk: Disk,
  directory: string,
  name: string,
  state?: ManifestState,
): FileEvidence {
  const { kind, number } = parseFileName(name);
  const searches = mayBeAllocated(number, state);
  try {
    return readFileEvidence(disk, directory, name, { hashSeed: state?.hashSeed, searches });
  } catch (error) {
    const isInaccessible = isDenied(error) || hasCode(error, "ENOENT");
    if (isResourceShortage(error) || (isTransientError(error) && !isInaccessible)) throw error;
    // Skipping an unreadable WAL could lose acknowledged writes. Its replay reports the error.
    const isNeededLog = kind === "log" && state !== undefined && number >= state.logNumber;
    if (isNeededLog && (searches || !isInaccessible)) return "checksum";
    if (state === undefined && !isInaccessible) throw error;
    return "none";
  }
}

function isDenied(error: unknown): boolean {
  return hasCode(error, "EACCES") || (isError(error) && hasCode(error.cause, "EACCES"));
}
