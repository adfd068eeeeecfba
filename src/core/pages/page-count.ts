/**
 * Summarises a replica's page for `count`, which saves sending and merging its entries. Replicas with
 * equal summaries have the same records, so the merge of their pages would list exactly the counted keys.
 */

import type { CountRule, PageCount } from "../base/page-count.ts";
import { digestOf, isSameHash } from "../versions/digest.ts";
import type { Entry } from "../versions/versions.ts";
import { listedRecordOf } from "./listed-record.ts";

/** Returns undefined if a key is locked, because only its leader can tell whether it has a value. */
export function countPage(
  entries: readonly Entry[],
  { now, isLww, isConsistent }: CountRule,
): PageCount | undefined {
  const rule = { now, resolver: isLww ? "lww" : "siblings", isConsistent } as const;
  let [count, high, low] = [0, 0, 0];
  for (const { key, versions } of entries) {
    const { view, isLocked } = listedRecordOf(versions, rule);
    if (isLocked) return undefined;
    const hasValue = Number(view.values.length > 0);
    count += hasValue;
    const digest = digestOf(versions);
    high = (Math.imul(high ^ key.high, 0x9e3779b1) + digest.high) | 0;
    low = (Math.imul(low ^ key.low, 0x85ebca6b) + digest.low + hasValue) | 0;
  }
  return { count, digest: { high: high >>> 0, low: low >>> 0 } };
}

export function isSameCount(a: PageCount, b: PageCount | undefined): boolean {
  return a.count === b?.count && isSameHash(a.digest, b.digest);
}
