/** Implements `count`: adds up the key counts of a listing's pages. */

import { setImmediate } from "../../../native-free-engine/base/real-timers.ts";
import type { KeyEncoding } from "../../../native-free-engine/base/value-encoding.ts";
import { keyCountOf } from "../../calls/pages.ts";
import { withLostViewRetries } from "../../calls/view-lease.ts";
import type { CountOptions } from "../api.ts";
import type { ClientDeps } from "../client-deps.ts";
import { listingBytes } from "../queue/queue-memory.ts";
import type { QueuedCall } from "../queue/queued-call.ts";
import { keylessLane } from "../timing/lane.ts";
import { waitForEarlierWrites } from "./earlier-writes.ts";
import { rowSpecOf } from "./row-options.ts";
import { toScanSpec } from "./scan.ts";
import { type BucketScan, bucketPages } from "./scan-pages.ts";

/** Checks the options of a `count`. */
export function countSpecOf(
  bucket: string,
  options: CountOptions,
  keyEncoding: KeyEncoding,
): BucketScan {
  const spec = toScanSpec(bucket, options);
  const rowSpec = rowSpecOf(bucket, spec.range, options, keyEncoding);
  const fields = { bucket, keysOnly: true, countOnly: true, oneInstant: "required" } as const;
  return Object.assign(spec, fields, rowSpec);
}

/**
 * Runs as one queued call, so that the `close` of a database waits for its last page. `countLocally` is called
 * after the client's earlier writes, and returns undefined if the count needs requests.
 */
export function countKeys(
  deps: ClientDeps,
  scan: BucketScan,
  countLocally?: () => Promise<number | undefined> | number | undefined,
): Promise<number> {
  const run = async (queued: QueuedCall): Promise<number> => {
    if (scan.limit === 0) return 0;
    await waitForEarlierWrites(deps, scan, scan.bucket, queued);
    return (await countLocally?.()) ?? withLostViewRetries(() => countPages(deps, scan));
  };
  const call = { keys: undefined, access: "read", lane: keylessLane, bytes: listingBytes } as const;
  return deps.queue.run({ ...call, limits: scan }, { run });
}

async function countPages(deps: ClientDeps, scan: BucketScan): Promise<number> {
  let count = 0;
  for await (const page of bucketPages(deps, scan, scan.bucket)) {
    count += keyCountOf(page);
    // A node in this process can reply in a microtask, so the pages would block the event loop.
    if (page.next !== undefined) await new Promise<void>((resolve) => setImmediate(resolve));
  }
  return count;
}
