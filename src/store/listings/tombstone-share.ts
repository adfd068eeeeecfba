/** Decides whether tombstones explain the time of a page, for the log of slow requests. */

import type { Scan } from "../../../native-free-engine/index.ts";
import { tombstonesPassedBy } from "../../../native-free-engine/online-repair.ts";

/** Fewer tombstones cannot explain a slow page. */
const tombstonesMin = 100;

/**
 * Returns the field `isMostlyTombstones` of a page, if it applies. The engine's own tombstones, which the
 * scan has passed, count in addition to the `deadKeys` that it returned.
 */
export function tombstoneFlagOf(
  scan: Scan,
  deadKeys: number,
  otherKeys: number,
): { readonly isMostlyTombstones: true } | undefined {
  const isMost = areMostlyTombstones(deadKeys + tombstonesPassedBy(scan), otherKeys);
  return isMost ? { isMostlyTombstones: true } : undefined;
}

export function areMostlyTombstones(tombstones: number, otherKeys: number): boolean {
  return tombstones >= tombstonesMin && tombstones > otherKeys;
}
