/**
 * Builds and parses the file names of a database directory. File numbers come from one counter,
 * have at least six digits, and must be compared numerically. Parsing accepts only the exact names
 * that the engine writes, because opening a database deletes obsolete files that it recognizes.
 */

export type NameKind = "table" | "log" | "manifest" | "current" | "lock" | "temporary" | "other";

export interface ParsedName {
  readonly kind: NameKind;
  /** File number of a table, WAL or manifest, including temporary ones. Otherwise 0. */
  readonly number: number;
}

export const currentName = "CURRENT";
export const lockName = "LOCK";
/** Marks a file that is renamed into place once it is complete. */
export const temporarySuffix = ".tmp";

export function tableName(number: number): string {
  return `${digits(number)}.sst`;
}

export function logName(number: number): string {
  return `${digits(number)}.log`;
}

export function manifestName(number: number): string {
  return `MANIFEST-${digits(number)}`;
}

export function pathIn(directory: string, name: string): string {
  return `${directory}/${name}`;
}

export function parseName(name: string): ParsedName {
  if (name === currentName) return { kind: "current", number: 0 };
  if (name === lockName) return { kind: "lock", number: 0 };
  if (name.endsWith(temporarySuffix)) return parseTemporary(name);
  const found = /^(?:MANIFEST-)?(\d{6,16})(?:\.sst|\.log)?$/.exec(name);
  const number = Number(found?.[1] ?? 0);
  if (number === 0 || !Number.isSafeInteger(number)) return { kind: "other", number: 0 };
  if (name === tableName(number)) return { kind: "table", number };
  if (name === logName(number)) return { kind: "log", number };
  if (name === manifestName(number)) return { kind: "manifest", number };
  return { kind: "other", number: 0 };
}

function parseTemporary(name: string): ParsedName {
  const target = parseName(name.slice(0, -temporarySuffix.length));
  if (target.kind === "other" || target.kind === "temporary") return { kind: "other", number: 0 };
  return { kind: "temporary", number: target.number };
}

function digits(number: number): string {
  return String(number).padStart(6, "0");
}
