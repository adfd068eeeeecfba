/**
 * Raises the `formatVersion` of an open engine. Not part of the public API: a node opens its engine
 * in format 1, because only the data tells which formats every member can read.
 */

export type FormatVersion = 1 | 2 | 3;
export const formatVersionMax = 3;

/** Key of the engine's method. A symbol keeps it out of the engine's public names. */
export const setFormatVersion = Symbol("setFormatVersion");

export interface HasFormatVersion {
  [setFormatVersion](version: FormatVersion): void;
}

/** Lets flushes, compactions and manifest edits that start from now on write `version`. */
export function raiseFormatVersion(engine: object, version: FormatVersion): void {
  (engine as HasFormatVersion)[setFormatVersion](version);
}
