/**
 * Pure ring changes that create and update buckets. A bucket without a record has the default
 * properties. Records are never removed, because the remaining keys would lose their resolver and
 * TTL.
 */
import { type Failed, failed } from "../base/failure.ts";
import { bucketBytesMax, bucketsMax, ttlMsMax } from "../base/limits.ts";
import { bucketIn, faultOfBucketName, resolverNames } from "./buckets.ts";
import type { BucketRecord, Resolver, RingState } from "./ring-state.ts";

/** Omitted properties keep their current value, or the default for a new bucket. */
export interface BucketWish {
  readonly name: string;
  readonly r?: number | undefined;
  readonly w?: number | undefined;
  readonly resolver?: Resolver | undefined;
  readonly ttlMs?: number | undefined;
}

const bucketDefaults = { r: 0, w: 0, resolver: "siblings", ttlMs: 0 } as const;

/** Idempotent. Fails with `BUCKET_EXISTS` if the bucket exists with different properties. */
export function createBucket(state: RingState, wish: BucketWish): RingState | Failed {
  const record = recordOf({ name: wish.name, ...bucketDefaults }, wish);
  const refusal = refusalOf(state, record);
  if (refusal !== undefined) return refusal;
  const known = bucketIn(state, wish.name);
  if (known !== undefined) {
    if (isSame(known, record)) return state;
    const name = JSON.stringify(wish.name);
    return failed("BUCKET_EXISTS", `bucket ${name} already exists with ${propertiesOf(known)}`);
  }
  if (state.buckets.length >= bucketsMax) {
    return failed("INVALID_ARGUMENT", `the cluster has reached the limit of ${bucketsMax} buckets`);
  }
  return withBucket(state, record);
}

export function setBucket(state: RingState, wish: BucketWish): RingState | Failed {
  const known = bucketIn(state, wish.name);
  if (known === undefined) {
    const name = JSON.stringify(wish.name.slice(0, bucketBytesMax));
    return failed("BUCKET_UNKNOWN", `bucket ${name} does not exist; create it first`);
  }
  const record = recordOf(known, wish);
  const refusal = refusalOf(state, record);
  if (refusal !== undefined) return refusal;
  return isSame(known, record) ? state : withBucket(state, record);
}

function recordOf(record: BucketRecord, wish: BucketWish): BucketRecord {
  const { name, r, w, resolver, ttlMs } = record;
  return {
    name,
    r: wish.r ?? r,
    w: wish.w ?? w,
    resolver: wish.resolver ?? resolver,
    ttlMs: wish.ttlMs ?? ttlMs,
  };
}

function refusalOf({ n }: RingState, record: BucketRecord): Failed | undefined {
  const { name, resolver, ttlMs } = record;
  const fault = faultOfBucketName(name);
  if (fault !== undefined) return failed("INVALID_ARGUMENT", fault);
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

function isSame(a: BucketRecord, b: BucketRecord): boolean {
  return propertiesOf(a) === propertiesOf(b);
}

function propertiesOf({ r, w, resolver, ttlMs }: BucketRecord): string {
  return `r ${r}, w ${w}, resolver ${resolver}, ttl ${ttlMs} ms`;
}
