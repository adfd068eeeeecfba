/**
 * Builds and parses the file names of a database directory. File numbers come from one counter,
 * have at least six digits, and must be compared numerically. An unrelated file can have such a name
 * too, so check recovery/own-files.ts before deleting a file from a directory listing.
 */

export type FileKind =
  "table" | "blob" | "log" | "manifest" | "current" | "lock" | "temporary" | "other";

export interface ParsedFileName {
  readonly kind: FileKind;
  /** File number of a table, blob file, WAL or manifest, including temporary ones. Otherwise 0. */
  readonly number: number;
}

export const currentFileName = "CURRENT";
export const lockFileName = "LOCK";
/** Suffix of a file that is still being written. The file is renamed when it is complete. */
export const temporarySuffix = ".tmp";

export function tableName(number: number): string {
  return `${padFileNumber(number)}.sst`;
}

export function blobName(number: number): string {
  return `${padFileNumber(number)}.blob`;
}

export function logName(number: number): string {
  return `${padFileNumber(number)}.log`;
}

export function manifestName(number: number): string {
  return `MANIFEST-${padFileNumber(number)}`;
}

/** Returns the first number from `from` that is not in `taken`. */
export function firstFreeNumber(from: number, taken: ReadonlySet<number>): number {
  let number = from;
  while (taken.has(number)) number += 1;
  return number;
}

export function pathIn(directory: string, name: string): string {
  return `${directory}/${name}`;
}

export function tablePath(directory: string, number: number): string {
  return pathIn(directory, tableName(number));
}

export function blobPath(directory: string, number: number): string {
  return pathIn(directory, blobName(number));
}

/** Returns the numbers of the files of one kind, in ascending order. */
export function fileNumbers(names: readonly string[], kind: FileKind): number[] {
  const files = names.map(parseFileName).filter((file) => file.kind === kind);
  return files.map(({ number }) => number).sort((a, b) => a - b);
}

export function parseFileName(name: string): ParsedFileName {
  if (name === currentFileName) return { kind: "current", number: 0 };
  if (name === lockFileName) return { kind: "lock", number: 0 };
  if (name.endsWith(temporarySuffix)) return parseTemporary(name);
  const match = /^(?:MANIFEST-)?(\d{6,16})(?:\.sst|\.blob|\.log)?$/.exec(name);
  const number = Number(match?.[1] ?? 0);
  if (number === 0 || !Number.isSafeInteger(number)) return { kind: "other", number: 0 };
  if (name === tableName(number)) return { kind: "table", number };
  if (name === blobName(number)) return { kind: "blob", number };
  if (name === logName(number)) return { kind: "log", number };
  if (name === manifestName(number)) return { kind: "manifest", number };
  return { kind: "other", number: 0 };
}

function parseTemporary(name: string): ParsedFileName {
  const target = parseFileName(name.slice(0, -temporarySuffix.length));
  if (target.kind === "other" || target.kind === "temporary") return { kind: "other", number: 0 };
  return { kind: "temporary", number: target.number };
}

function padFileNumber(number: number): string {
  return String(number).padStart(6, "0");
}
