/**
 * Fetches the pages of a scan of all buckets. Nodes store their records in key order, so it reads one bucket
 * after another, which saves a point read for each key. That needs the names of all buckets with data. If the
 * nodes cannot report them, it reads the partitions in token order instead.
 */

import type { Pages } from "../../calls/pages.ts";
import { isClusterError } from "../../errors.ts";
import type { ScannedBuckets } from "../../protocol/admin/buckets.ts";
import type { ClientDeps } from "../client-deps.ts";
import { allBucketsPages, bucketPages, type ScanSpec } from "./scan-pages.ts";
import { runAdmin } from "./snapshot.ts";

export async function* everyBucketPages(deps: ClientDeps, scan: ScanSpec): Pages {
  const listed = scan.limit > 0 ? await listBuckets(deps, scan) : undefined;
  if (listed?.buckets === undefined) return yield* allBucketsPages(deps, scan);
  const r = scan.allOwners ? listed.n : scan.r;
  const bucketScan = scan.namesOnly ? { ...scan, keysOnly: true, limit: 1 } : scan;
  for (const { name, isConsistent } of listed.buckets) {
    if (scan.skippedBuckets?.includes(name) || (isConsistent && scan.ordinaryOnly)) continue;
    yield* bucketPages(deps, { ...bucketScan, r: isConsistent ? undefined : r }, name);
  }
}

async function listBuckets(deps: ClientDeps, scan: ScanSpec): Promise<ScannedBuckets | undefined> {
  try {
    return JSON.parse(await runAdmin(deps, "scanned-buckets", {}, scan));
  } catch (error) {
    // A node of release 0.7.0 lacks the command. The scan in token order reports any lasting error.
    if (isClusterError(error)) return undefined;
    throw error;
  }
}
