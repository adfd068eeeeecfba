/**
 * Options of calls, by name: one that is misspelt would be ignored, and a scan then go through the
 * whole database. `for … in` makes no objects, so that puts with options can afford it.
 */
import type { PutOptions, Range, ReadOptions, ScanOptions, WriteOptions } from "./api.ts";
import { EngineError } from "./errors.ts";

type NamesOf<T> = Readonly<Record<keyof T, true>>;

export const readNames: NamesOf<ReadOptions> = { snapshot: true };
export const writeNames: NamesOf<WriteOptions> = { sync: true, frees: true };
export const putNames: NamesOf<PutOptions> = { ...writeNames, ttlMs: true };
export const rangeNames: NamesOf<Range> = { gt: true, gte: true, lt: true, lte: true };
export const scanNames: NamesOf<ScanOptions> = {
  ...rangeNames,
  ...readNames,
  reverse: true,
  limit: true,
  values: true,
  expiries: true,
  patient: true,
};

/** Throws OPTION_INVALID for the first option that has none of these names. */
export function refuseUnknown(options: object, names: Readonly<Record<string, true>>): void {
  for (const name in options) {
    if (names[name] === true) continue;
    const known = Object.keys(names).join(", ");
    throw new EngineError("OPTION_INVALID", `there is no option ${name}; there are ${known}`);
  }
}
