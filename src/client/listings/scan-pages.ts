/** Fetches the pages of a scan: those of one bucket in key order, or those of all buckets in token order. */

import {
  keyCountOf,
  keyOrderPages,
  type Listing,
  type Page,
  type Pages,
  prefetch,
  readPage,
} from "../../calls/pages.ts";
import { type Key, rowPositionOf } from "../../model/base/key.ts";
import { deadlineMsMax, pageKeysMax, partitionsDefault } from "../../model/base/limits.ts";
import type { Command } from "../../protocol/commands.ts";
import { type ClientDeps, listingBackend } from "../client-deps.ts";

/** The validated options of a scan. */
export interface ScanSpec extends Omit<Listing, "bucket"> {
  /** The bucket to scan, or undefined for all buckets. */
  readonly bucket: string | undefined;
  /** `range` already includes it. */
  readonly prefix: Uint8Array;
  /** If true, each page lists one entry per bucket and no values. Only for scans of all buckets. */
  readonly namesOnly?: boolean;
  /** If true, each page is read from every owner. Only for scans of all buckets. */
  readonly allOwners?: boolean | undefined;
  /** Only for scans of all buckets. */
  readonly skippedBuckets?: readonly string[];
  /** Omits the consistent buckets. Only for scans of all buckets. */
  readonly ordinaryOnly?: boolean;
  /** How many times a page that timed out is requested again. Default 0. */
  readonly retries?: number;
  readonly timeoutMs: number | undefined;
  readonly signal: AbortSignal | undefined;
}

export type BucketScan = ScanSpec & { readonly bucket: string };

const prefetchPartitions = 8;

/** With the default timeout, a page waits up to a minute while nodes build their key indexes. */
export function bucketPages(deps: ClientDeps, scan: ScanSpec, bucket: string): Pages {
  const backend = listingBackend(deps, scan, rowPositionOf(bucket, scan.range));
  const hasDefaultTimeout = scan.timeoutMs === undefined && deps.queue.hasDefaultTimeout;
  const indexWaitMs = hasDefaultTimeout ? deadlineMsMax : undefined;
  const options = { prefetches: true, retries: scan.retries, indexWaitMs };
  return keyOrderPages(backend, { ...scan, bucket }, options);
}

/**
 * Yields the pages of all partitions. While the client has spare capacity, it prefetches the first
 * page of the next partitions. Prefetching makes a scan of 600 keys four times as fast.
 */
export async function* allBucketsPages(deps: ClientDeps, scan: ScanSpec): Pages {
  const partitions = deps.ring()?.owners.length ?? partitionsDefault;
  // A scan with a limit may end early, so it does not prefetch.
  const prefetchMax = scan.limit === Number.POSITIVE_INFINITY ? prefetchPartitions : 1;
  const firstPages: Promise<Page>[] = [];
  let remaining = scan.limit;
  let nextToFetch = 0;
  const fetchPage = (partition: number, after?: Key): Promise<Page> => {
    const command = pageCommand(scan, partition, Math.min(remaining, pageKeysMax), after);
    const backend = listingBackend(deps, scan, { high: partition * (0x100000000 / partitions) });
    return prefetch(readPage(backend, command, scan));
  };
  for (let partition = 0; partition < partitions && remaining > 0; partition++) {
    const end = Math.min(partitions, partition + prefetchMax);
    while (nextToFetch < end && (nextToFetch === partition || deps.queue.hasSpareCapacity))
      firstPages.push(fetchPage(nextToFetch++));
    let pending = firstPages.shift();
    while (pending !== undefined) {
      const page = await pending;
      const { next } = page;
      remaining -= keyCountOf(page);
      pending = next !== undefined && remaining > 0 ? fetchPage(partition, next) : undefined;
      yield page;
    }
  }
}

function pageCommand(scan: ScanSpec, partition: number, limit: number, after?: Key): Command {
  const { prefix, namesOnly, allOwners, ordinaryOnly, skippedBuckets: skipped } = scan;
  const cursor = after && { bucket: after.bucket, key: after.bytes.toHex() };
  const args = {
    partition,
    after: cursor,
    limit,
    prefix: prefix.toHex(),
    namesOnly,
    allOwners,
    ordinaryOnly,
    skipped,
    r: scan.r,
  };
  return { kind: "admin", name: "scan-buckets", arguments: JSON.stringify(args), deadlineMs: 0 };
}
