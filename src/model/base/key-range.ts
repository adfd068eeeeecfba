/** Ranges of the keys in one bucket, in bytewise order. */

import { compare, prefixEnd, successorKey } from "../../../native-free-engine/base/bytes.ts";

/** The keys from `gte` up to, but excluding, `lt`. Without `lt`, the range has no end. */
export interface KeyRange {
  readonly gte: Uint8Array;
  readonly lt: Uint8Array | undefined;
}

export interface KeyBounds {
  readonly prefix?: Uint8Array | undefined;
  readonly gt?: Uint8Array | undefined;
  readonly gte?: Uint8Array | undefined;
  readonly lt?: Uint8Array | undefined;
  readonly lte?: Uint8Array | undefined;
}

const noBytes = new Uint8Array(0);

/** As in the engine, `gte` overrides `gt`, `lte` overrides `lt`, and `prefix` narrows both. */
export function keyRangeOf({ prefix = noBytes, gt, gte, lt, lte }: KeyBounds): KeyRange {
  const start = gte ?? (gt ? successorKey(gt) : noBytes);
  const end = prefixEnd(prefix);
  // An empty range also starts within its prefix, because the start names the partition key of a row read.
  if (end !== undefined && compare(start, end) >= 0) return { gte: prefix, lt: prefix };
  return intersect({ gte: start, lt: lte ? successorKey(lte) : lt }, { gte: prefix, lt: end });
}

/** Returns the part of the range that a scan has left after it has passed `key`. */
export function rangeAfter(range: KeyRange, key: Uint8Array, reverse: boolean): KeyRange {
  return intersect(range, keyRangeOf(reverse ? { lt: key } : { gt: key }));
}

export function isWithinPrefix(range: KeyRange, prefix: Uint8Array): boolean {
  const end = prefixEnd(prefix);
  if (compare(range.gte, prefix) < 0) return false;
  return end === undefined || (range.lt !== undefined && compare(range.lt, end) <= 0);
}

/** Returns a text that identifies the range and the direction, which a cursor is bound to. */
export function describeRange({ gte, lt }: KeyRange, reverse: boolean): string {
  return `${reverse ? "descending" : "ascending"} from ${gte.join()} to ${lt?.join() ?? "end"}`;
}

export function hasPrefix(bytes: Uint8Array, prefix: Uint8Array): boolean {
  for (let at = 0; at < prefix.length; at++) if (bytes[at] !== prefix[at]) return false;
  return true;
}

export function intersect(a: KeyRange, b: KeyRange): KeyRange {
  return {
    gte: compare(a.gte, b.gte) > 0 ? a.gte : b.gte,
    lt: b.lt === undefined || (a.lt !== undefined && compare(a.lt, b.lt) < 0) ? a.lt : b.lt,
  };
}
