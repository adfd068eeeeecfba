/**
 * Builds the page requests of a listing, and chooses its order. Key order needs the nodes' key
 * indexes, which are missing or incomplete during an upgrade. Token order then serves the listing.
 */

import type { Partition } from "../core/base/ids.ts";
import type { Key } from "../core/base/key.ts";
import { type KeyBounds, type KeyRange, rangeAfter } from "../core/base/key-range.ts";
import type { SnapshotPlan } from "../core/base/snapshot.ts";
import type { CommandOf } from "../core/commands.ts";
import { checkSupport, supports } from "../core/ring/features.ts";
import type { RingState } from "../core/ring/ring-state.ts";
import { ClusterError, isClusterError } from "../errors.ts";

interface PageContent {
  readonly bucket: string;
  /** Asks the node to omit values. A protocol 1 node sends them anyway. */
  readonly keysOnly?: boolean | undefined;
  /** Asks the node for each entry's signed context. Nodes before release 0.4.0 send none. */
  readonly wantsContexts?: boolean | undefined;
  /** Asks the node for the number of keys instead of the entries. Needs protocol 6. */
  readonly countOnly?: boolean | undefined;
  /** The read quorum of an ordinary bucket. Needs protocol 6. */
  readonly r?: number | undefined;
}

export interface PageBounds {
  readonly limit: number;
  readonly deadlineMs: number;
}

export function keyOrderCommand(
  listing: PageContent & {
    readonly range: KeyRange;
    readonly reverse: boolean;
    readonly snapshot?: SnapshotPlan | undefined;
  },
  after: Key | undefined,
  bounds: PageBounds,
): CommandOf<"range"> {
  const { bucket, reverse, keysOnly = false, wantsContexts, countOnly, snapshot, r } = listing;
  const range =
    after === undefined ? listing.range : rangeAfter(listing.range, after.bytes, reverse);
  return {
    kind: "range",
    bucket,
    range,
    reverse,
    keysOnly,
    wantsContexts,
    countOnly,
    snapshot,
    r,
    ...bounds,
  };
}

export function tokenOrderCommand(
  listing: PageContent & { readonly prefix: Uint8Array },
  { partition, after }: { readonly partition: Partition; readonly after: Key | undefined },
  bounds: PageBounds,
): CommandOf<"scan"> {
  const { bucket, prefix, keysOnly, wantsContexts, countOnly, r } = listing;
  return {
    kind: "scan",
    partition,
    after,
    bucket,
    prefix,
    keysOnly,
    wantsContexts,
    countOnly,
    r,
    ...bounds,
  };
}

/** Returns `r`. Throws PROTOCOL_UNSUPPORTED if it is set and the cluster cannot apply it to a listing. */
export function checkedListingQuorum(
  ring: RingState | undefined,
  r: number | undefined,
): number | undefined {
  const refusal =
    r === undefined ? undefined : checkSupport(ring, "listingQuorums", "r on a listing");
  if (refusal !== undefined) throw new ClusterError(refusal.code, refusal.message);
  return r;
}

/** Returns the `r` with which `clear` lists keys. Before protocol 6, its `r` applies only to the deletes. */
export function listingQuorumOfClear(
  ring: RingState | undefined,
  r: number | undefined,
): number | undefined {
  return supports(ring, "listingQuorums") ? r : undefined;
}

/** Whether a listing has bounds or is reversed, so that token order cannot serve it. */
export function requiresKeyOrder({ gt, gte, lt, lte }: KeyBounds, reverse: boolean): boolean {
  return reverse || (gt ?? gte ?? lt ?? lte) !== undefined;
}

/** Whether to try key order. Throws PROTOCOL_UNSUPPORTED if neither order can serve the listing. */
export function startsInKeyOrder(ring: RingState | undefined, needsKeyOrder: boolean): boolean {
  if (supports(ring, "keyOrderScans")) return true;
  if (!needsKeyOrder) return false;
  const problem = "gt, gte, lt, lte and reverse need cluster protocol 3";
  throw new ClusterError("PROTOCOL_UNSUPPORTED", `${problem}; upgrade every node, or use prefix`);
}

/** Whether a listing that failed in key order may start again in token order. */
export function fallsBackToTokenOrder(error: unknown, needsKeyOrder: boolean): boolean {
  return !needsKeyOrder && isClusterError(error, "INDEX_BUILDING");
}
