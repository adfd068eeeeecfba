/**
 * Lists the buckets that were created or hold data. Each node reports bucket names from memory, so
 * a listing costs one message per node and reads no keys.
 */
import type { Millis, NodeId } from "../base/ids.ts";
import type { NodeContext } from "../node-context.ts";
import { bucketDefaults } from "../ring/bucket-changes.ts";
import { findBucket } from "../ring/buckets.ts";
import { type BucketRecord, currentMemberIds, type RingState } from "../ring/ring-state.ts";
import { selectListed } from "./report.ts";

export interface BucketsQuestion {
  readonly ask: "buckets";
  /** Looks for data only in these buckets. Created buckets are always listed. */
  readonly only?: readonly string[] | undefined;
}

export interface BucketsReport {
  readonly names: readonly string[];
  readonly complete: boolean;
}

export interface BucketListing {
  /** `hasData` is omitted for a created bucket that `only` excludes. */
  readonly buckets: readonly (BucketRecord & { created: boolean; hasData?: boolean })[];
  /** False if a node did not report all of its buckets. */
  readonly complete: boolean;
}

/** Limit on reported names, which keeps a listing within one message. */
const namesMax = 4_000;

export function reportBuckets(
  { effects, ring, wallTime }: NodeContext,
  now: Millis,
  { only }: BucketsQuestion,
  reply: (report: BucketsReport) => void,
): void {
  const partitions = ring().heldPartitions();
  effects.store({ kind: "list-buckets", partitions, now: wallTime(now) }, (outcome) => {
    if (outcome.kind !== "buckets") reply({ names: [], complete: false });
    else reply(truncate(selectListed(outcome.names, only), outcome.complete));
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
  const all = new Set([...state.buckets.map(({ name }) => name), ...names]);
  const searched = new Set(only ?? all);
  const buckets = [...all].sort().map((name) => {
    const record = findBucket(state, name);
    const created = record !== undefined;
    const bucket = { name, ...bucketDefaults, ...record, created };
    return searched.has(name) ? { ...bucket, hasData: withData.has(name) } : bucket;
  });
  return { buckets, complete };
}

function truncate(names: readonly string[], complete: boolean): BucketsReport {
  if (names.length <= namesMax) return { names, complete };
  return { names: [...names].sort().slice(0, namesMax), complete: false };
}
