/**
 * Pure functions that create, update and remove bucket records in the ring. A bucket without a
 * record has the default properties.
 */
import { type Failed, failed } from "../base/failure.ts";
import { bucketBytesMax, bucketsMax, ttlMsMax } from "../base/limits.ts";
import { findBucket, resolverNames, validateBucketName } from "./buckets.ts";
import type { BucketRecord, BucketResolver, Consistency, RingState } from "./ring-state.ts";

/** Omitted properties keep their current value, or the default for a new bucket. */
export interface BucketUpdate {
  readonly name: string;
  readonly r?: number | undefined;
  readonly w?: number | undefined;
  readonly resolver?: BucketResolver | undefined;
  readonly ttlMs?: number | undefined;
  readonly consistency?: Consistency | undefined;
}

export const bucketDefaults = { r: 0, w: 0, resolver: "siblings", ttlMs: 0 } as const;

/** Idempotent. Fails with `BUCKET_EXISTS` if the bucket exists with different properties. */
export function createBucket(state: RingState, update: BucketUpdate): RingState | Failed {
  const { name, consistency } = update;
  const record = applyUpdate(
    { name, ...bucketDefaults, ...(consistency && { consistency }) },
    update,
  );
  const error = validateBucket(state, record);
  if (error !== undefined) return error;
  const existing = findBucket(state, update.name);
  if (existing !== undefined) {
    if (hasSameProperties(existing, record)) return state;
    const problem = `bucket ${JSON.stringify(update.name)} already exists`;
    return failed("BUCKET_EXISTS", `${problem} with ${formatProperties(existing)}`);
  }
  if (state.buckets.length >= bucketsMax) {
    return failed("INVALID_ARGUMENT", `the cluster has reached the limit of ${bucketsMax} buckets`);
  }
  return withBucket(state, record);
}

export function setBucket(state: RingState, update: BucketUpdate): RingState | Failed {
  const existing = findBucket(state, update.name);
  if (existing === undefined) {
    const name = JSON.stringify(update.name.slice(0, bucketBytesMax));
    return failed("BUCKET_UNKNOWN", `bucket ${name} does not exist; create it first`);
  }
  const record = applyUpdate(existing, update);
  const error = validateBucket(state, record);
  if (error !== undefined) return error;
  return hasSameProperties(existing, record) ? state : withBucket(state, record);
}

/** Removes the bucket's record, if it has one. Its keys are not affected. */
export function removeBucket(state: RingState, { name }: BucketUpdate): RingState {
  if (findBucket(state, name) === undefined) return state;
  const buckets = state.buckets.filter((bucket) => bucket.name !== name);
  return { ...state, epoch: state.epoch + 1, buckets };
}

function applyUpdate(record: BucketRecord, update: BucketUpdate): BucketRecord {
  const { r = record.r, w = record.w, resolver = record.resolver, ttlMs = record.ttlMs } = update;
  return { ...record, r, w, resolver, ttlMs };
}

function validateBucket({ n }: RingState, record: BucketRecord): Failed | undefined {
  const { name, resolver, ttlMs } = record;
  const problem = validateBucketName(name);
  if (problem !== undefined) return failed("INVALID_ARGUMENT", problem);
  for (const quorum of ["r", "w"] as const) {
    const value = record[quorum];
    if (Number.isInteger(value) && value >= 0 && value <= n) continue;
    const bounds = `from 1 to n = ${n}, or 0 for the node's default`;
    return failed("QUORUM_INVALID", `bucket ${quorum} must be ${bounds}, got ${value}`);
  }
  if (!resolverNames.includes(resolver)) {
    const names = resolverNames.join(", ");
    return failed("INVALID_ARGUMENT", `resolver must be one of ${names}, got ${resolver}`);
  }
  if (Number.isInteger(ttlMs) && ttlMs >= 0 && ttlMs <= ttlMsMax) return undefined;
  const bounds = `an integer from 0 (no expiry) to ${ttlMsMax} ms (ten years)`;
  return failed("TTL_INVALID", `bucket TTL must be ${bounds}, got ${ttlMs}`);
}

function withBucket(state: RingState, record: BucketRecord): RingState {
  const others = state.buckets.filter(({ name }) => name !== record.name);
  const buckets = [...others, record].sort((a, b) => (a.name < b.name ? -1 : 1));
  return { ...state, epoch: state.epoch + 1, buckets };
}

function hasSameProperties(a: BucketRecord, b: BucketRecord): boolean {
  return formatProperties(a) === formatProperties(b);
}

function formatProperties({ r, w, resolver, ttlMs }: BucketRecord): string {
  return `r ${r}, w ${w}, resolver ${resolver}, ttl ${ttlMs} ms`;
}
