/**
 * Raises the `formatVersion` of an open engine. Not part of the public API: a node opens its engine
 * in format 1, because only the data tells whether every member can read format 2.
 */

/** Key of the engine's method. A symbol keeps it out of the engine's public names. */
export const setFormatVersion = Symbol("setFormatVersion");

export interface HasFormatVersion {
  [setFormatVersion](version: 2): void;
}

/** Lets flushes and compactions that start from now on write blob files. */
export function raiseFormatVersion(engine: object): void {
  (engine as HasFormatVersion)[setFormatVersion](2);
}
