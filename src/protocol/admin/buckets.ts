/** The arguments and replies of the admin commands that create, change and list buckets. */

import { type Failed, failed } from "../../model/base/failure.ts";
import { type BucketUpdate, createBucket } from "../../model/ring/bucket-changes.ts";
import { findBucket, resolverNames, validateBucketName } from "../../model/ring/buckets.ts";
import { beginCreation } from "../../model/ring/pending-buckets.ts";
import type { BucketRecord, RingState } from "../../model/ring/ring-state.ts";
import type { KeyCount } from "./status.ts";

/** The parsed JSON arguments of a bucket command. Their types are not checked yet. */
type BucketArguments = Readonly<Record<string, unknown>>;

export interface BucketSettings {
  readonly epoch: number;
  readonly buckets: readonly BucketRecord[];
}

export interface BucketCreationReply extends BucketSettings {
  /** True if the node found the bucket in its own ring, but no majority of the voters confirmed that ring. */
  readonly degraded?: boolean;
}

/** Parses bucket arguments and checks their types. ring/bucket-changes.ts checks the ranges. */
export function parseBucketUpdate(args: BucketArguments): BucketUpdate | Failed {
  const { name, r, w, resolver, ttlMs, consistent, home } = args;
  const invalid = (why: string): Failed => failed("INVALID_ARGUMENT", why);
  if (typeof name !== "string") return invalid("a bucket name is required");
  const problem = validateBucketName(name);
  if (problem !== undefined) return invalid(problem);
  if (!isOptionalNumber(r) || !isOptionalNumber(w) || !isOptionalNumber(ttlMs)) {
    return invalid("bucket properties r, w and ttlMs must be numbers");
  }
  if (consistent !== undefined && typeof consistent !== "boolean")
    return invalid("bucket property consistent must be true or false");
  if (home !== undefined && typeof home !== "string")
    return invalid("bucket property home must be the name of a data centre");
  const known = resolverNames.find((one) => one === resolver);
  const keepsOrdinary = args.keepsOrdinary === true;
  if (resolver === undefined || known !== undefined)
    return { name, r, w, resolver: known, ttlMs, consistent, home, keepsOrdinary };
  return invalid(`resolver must be one of ${resolverNames.join(", ")}`);
}

function isOptionalNumber(value: unknown): value is number | undefined {
  return value === undefined || typeof value === "number";
}

/**
 * Returns the result of `bucket-create` if it needs no ring change, because the bucket exists: the
 * ring itself if the given properties match, and otherwise the error. A ring before the caller's `epoch`
 * does not decide, because the caller has seen the bucket dropped or changed since.
 */
export function createExistingBucket(
  state: RingState,
  args: BucketArguments,
): RingState | Failed | undefined {
  const update = parseBucketUpdate(args);
  if ("kind" in update || (typeof args.epoch === "number" && args.epoch > state.epoch))
    return undefined;
  const existing = findBucket(state, update.name);
  if (existing === undefined || existing.consistency?.pending) return undefined;
  if (!update.consistent) return createBucket(state, update);
  // An ordinary bucket without data can still become consistent.
  return existing.consistency && beginCreation(state, update, "");
}

/** Whether the bucket exists with these properties, so that `bucket-create` would change nothing. */
export function isBucketCreated(state: RingState, args: BucketArguments): boolean {
  return createExistingBucket(state, args) === state;
}

/** `keys` and `bytes` are present if they were requested and the caller may read the whole bucket. */
export interface ListedBucket extends BucketRecord, Partial<KeyCount> {
  readonly created: boolean;
  /** Omitted for a created bucket that `only` excludes. */
  readonly hasData?: boolean;
}

export interface BucketListing {
  /** The named buckets. */
  readonly buckets: readonly ListedBucket[];
  readonly defaultBucket?: KeyCount;
  /** False if a node did not report all of its buckets. */
  readonly complete: boolean;
}

/** The buckets that a scan of all buckets must read, in the order of their names. */
export interface ScannedBuckets {
  /** Absent if the scan must read the partitions in token order instead. */
  readonly buckets?: readonly { readonly name: string; readonly isConsistent: boolean }[];
  /** The read quorum with which a scan of one bucket reads every owner. */
  readonly n: number;
}
