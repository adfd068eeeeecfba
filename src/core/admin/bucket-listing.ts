/**
 * Lists the buckets that were created or hold data. Nodes report names and sizes from memory, so a
 * listing reads no keys. It costs one message per node, or two with sizes.
 */

import type { Millis, NodeId } from "../../model/base/ids.ts";
import { bucketDefaults } from "../../model/ring/bucket-changes.ts";
import { bucketRecordsOf, findBucket } from "../../model/ring/buckets.ts";
import { keyOrderedRecords, supports } from "../../model/ring/features.ts";
import { currentMemberIds, type RingState } from "../../model/ring/ring-state.ts";
import type { BucketListing, ScannedBuckets } from "../../protocol/admin/buckets.ts";
import type { KeyCount } from "../../protocol/admin/status.ts";
import { type KeyCountReport, reportedBucketsMax, reportKeyCounts } from "./key-counts.ts";
import { type ReportDeps, selectListed } from "./report.ts";

export interface BucketsQuestion {
  readonly ask: "buckets";
  /** Looks for data only in these buckets. Created buckets are always listed. */
  readonly only?: readonly string[] | undefined;
  /** Asks for `keyCounts`. */
  readonly withUsage?: boolean;
}

export interface BucketsReport {
  readonly names: readonly string[];
  readonly complete: boolean;
  /** True if the default bucket may have data. Absent if the node could not read its data. */
  readonly hasDefault?: boolean;
  readonly keyCounts?: KeyCountReport;
}

export function reportBuckets(
  deps: ReportDeps,
  now: Millis,
  { only, withUsage }: BucketsQuestion,
  reply: (report: BucketsReport) => void,
): void {
  const { effects, ring, wallTime } = deps;
  const partitions = ring().heldPartitions();
  effects.store({ kind: "list-buckets", partitions, now: wallTime(now) }, (outcome) => {
    const report =
      outcome.kind === "buckets"
        ? {
            ...truncate(selectListed(outcome.names, only), outcome.complete),
            hasDefault: outcome.hasDefault,
          }
        : { names: [], complete: false };
    if (withUsage) reportKeyCounts(deps, now, (keyCounts) => reply({ ...report, keyCounts }));
    else reply(report);
  });
}

export function buildBucketListing(
  state: RingState,
  { only }: BucketsQuestion,
  reports: ReadonlyMap<NodeId, BucketsReport>,
): BucketListing {
  const withData = new Set([...reports.values()].flatMap(({ names }) => names));
  const haveAllReported = currentMemberIds(state).every((id) => reports.get(id)?.complete);
  const { names, complete } = truncate([...withData], haveAllReported);
  const records = bucketRecordsOf(state);
  const all = new Set([...records.map(({ name }) => name), ...names]);
  const searched = new Set(only ?? all);
  const buckets = [...all].sort().map((name) => {
    const record = findBucket({ buckets: records }, name);
    const created = record !== undefined;
    const bucket = { name, ...bucketDefaults, ...record, created };
    return searched.has(name) ? { ...bucket, hasData: withData.has(name) } : bucket;
  });
  return { buckets, complete };
}

/**
 * Returns no buckets if a scan of all buckets must use token order: if a node has not reported all its buckets, if
 * no read quorum covers the owners of every data centre, or if the records are still stored in that order.
 */
export function scannedBucketsOf(
  state: RingState,
  reports: ReadonlyMap<NodeId, BucketsReport>,
): ScannedBuckets {
  const { buckets, complete } = buildBucketListing(state, { ask: "buckets" }, reports);
  const members = new Set(currentMemberIds(state));
  const dcs = new Set(state.members.flatMap(({ id, dc }) => (members.has(id) ? dc : [])));
  if (!complete || dcs.size > 1 || !supports(state, keyOrderedRecords)) return { n: state.n };
  const named = buckets
    .filter(({ hasData }) => hasData)
    .map(({ name, consistent }) => ({ name, isConsistent: consistent === true }));
  return { buckets: [{ name: "", isConsistent: false }, ...named], n: state.n };
}

/** Adds the sizes of the buckets that `only` lists, or of all buckets by default. */
export function withBucketSizes(
  { buckets, complete }: BucketListing,
  sizeOf: (bucket: string) => KeyCount,
  only: readonly string[] | undefined,
): BucketListing {
  const isListed = (name: string): boolean => only?.includes(name) ?? true;
  return {
    buckets: buckets.map((one) => (isListed(one.name) ? { ...one, ...sizeOf(one.name) } : one)),
    ...(isListed("") && { defaultBucket: sizeOf("") }),
    complete,
  };
}

function truncate(names: readonly string[], complete: boolean): BucketsReport {
  if (names.length <= reportedBucketsMax) return { names, complete };
  return { names: [...names].sort().slice(0, reportedBucketsMax), complete: false };
}
