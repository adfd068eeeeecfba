/** Types and functions shared by the readers of all import formats. */

import { quote } from "../lib/bytes.ts";
import type {
  BucketSettingsLine,
  EntryLimits,
  EntryLine,
  InvalidLine,
} from "../lib/entry-lines.ts";
import { CommandError } from "../lib/exit.ts";
import type { InputOptions } from "./options.ts";

export interface InputRecord {
  /** The line on which the record starts, counted from 1. */
  readonly line: number;
  readonly entry: EntryLine | BucketSettingsLine | InvalidLine;
}

export interface ReadContext {
  readonly options: InputOptions;
  readonly limits: EntryLimits;
  /** Limit on the input size of one line, table row or JSON record. */
  readonly recordBytesMax: number;
  /** Readers update the number of lines read so far. */
  readonly progress: { lineCount: number };
  /** Prints a warning, unless one with this code was already printed. */
  warnOnce(code: string, line: number, message: string): void;
}

/** An error that --on-error skip cannot skip, because it affects the rest of the input. */
export function structureError(line: number, problem: string, hint: string): CommandError {
  return new CommandError("BAD_LINE", `line ${line}: ${problem}`, { hint });
}

/** Finds a column by exact name, then ignoring case and padding. Returns -1 if there is none. */
export function findName(names: readonly string[], wanted: string): number {
  if (names.includes(wanted)) return names.indexOf(wanted);
  const fold = (name: string) => name.trim().normalize().toLowerCase();
  return names.map(fold).indexOf(fold(wanted));
}

export function isColumnNumber(selector: string): boolean {
  return /^\d+$/.test(selector);
}

/** Resolves --key or --value to an index, or -1. A number that is in range is a position. */
export function findColumn(names: readonly string[], selector: string): number {
  const index = isColumnNumber(selector) ? Number(selector) - 1 : -1;
  return index >= 0 && index < names.length ? index : findName(names, selector);
}

export function listNames(names: readonly string[]): string {
  return names.slice(0, 20).map(quote).join(", ") + (names.length > 20 ? ", …" : "");
}

const commonColumnName =
  /^(.*[ _-])?(key|value|id|sku|code|name|user|username|e-?mail|price|amount|count|quantity|qty|title|description|date|city|country|product|data)$/i;

/** True if a row has at least two non-empty cells and all of them are common column names. */
export function looksLikeHeader(cells: readonly string[]): boolean {
  const names = cells.map((cell) => cell.trim()).filter((name) => name !== "");
  return names.length > 1 && names.every((name) => commonColumnName.test(name));
}
