/** Implements `scan`, `keys` and exports: checks their options and converts their pages. */

import type { MemoryHold } from "../../../native-free-engine/base/call-memory.ts";
import { copyForCaller } from "../../../native-free-engine/base/copy-out.ts";
import {
  endedIterator,
  loopRemedy,
  refuseArrayUse,
} from "../../../native-free-engine/base/listings.ts";
import type { KeyEncoding } from "../../../native-free-engine/base/value-encoding.ts";
import { checkedQuorum } from "../../calls/arguments.ts";
import type { Pages } from "../../calls/pages.ts";
import { invalidArgument } from "../../errors.ts";
import type { Key } from "../../model/base/key.ts";
import { keyRangeOf } from "../../model/base/key-range.ts";
import { oldestFirst } from "../../model/versions/last-write-wins.ts";
import type {
  ExportedEntry,
  ExportOptions,
  KeyScanOptions,
  OrderedScanOptions,
  ResumableScan,
  ScanOptions,
  SnapshotOptions,
} from "../api.ts";
import type { ClientDeps } from "../client-deps.ts";
import {
  checkBucket,
  checkedBound,
  checkedFlag,
  checkedLimit,
  checkedOptionalTimeout,
  checkedSignal,
  checkOptions,
} from "../convert/input.ts";
import { checkOutsideTransaction } from "../queue/function-context.ts";
import { listingBytes } from "../queue/queue-memory.ts";
import { keylessLane } from "../timing/lane.ts";
import { everyBucketPages } from "./every-bucket-pages.ts";
import { rowSpecOf } from "./row-options.ts";
import type { RowFormat, Rows } from "./rows.ts";
import { parseCursor } from "./scan-cursor.ts";
import { ScanIterator } from "./scan-iterator.ts";
import { type BucketScan, bucketPages, type ScanSpec } from "./scan-pages.ts";
import { snapshotPages } from "./snapshot.ts";

/** An export cannot resume, so it requests a page that timed out again, up to this many times. */
const exportRetries = 2;

/** Scans a bucket. Copies the options before returning, so the caller can reuse `prefix`. */
export function scanBucket<T>(
  deps: ClientDeps,
  bucket: string,
  options: KeyScanOptions<KeyEncoding>,
  format: RowFormat<T>,
  list: (scan: BucketScan) => Rows<T> | Promise<Rows<T>>,
): ResumableScan<T> {
  const keysOnly = format.values === undefined;
  // A spread that adds properties makes V8 create a hidden class for each scan, and for each copy.
  const fields = {
    bucket,
    keysOnly,
    wantsContexts: !keysOnly,
    oneInstant: "preferred" as const,
    after: undefined as Key | undefined,
  };
  const spec = toScanSpec(bucket, format.prefix.addToRange(options));
  const rowSpec = rowSpecOf(bucket, spec.range, options, format.keyEncoding);
  const scan = Object.assign(spec, fields, rowSpec);
  scan.after = parseCursor(scan, options.cursor);
  return new ScanIterator(scan, {
    admit: () => admitListing(deps),
    open() {
      // A listing starts when it is first read, which may be inside a function that did not create it.
      checkOutsideTransaction(deps.queue, bucket, "scan");
      return list({ ...scan, limit: scan.limit + 1 });
    },
  });
}

refuseArrayUse(toExportedEntries.prototype, "exportEntries", loopRemedy);

/**
 * Throws if the memory of unfinished calls is full. Release the hold at the first page, because a caller
 * may then abandon the listing without closing it.
 */
export function admitListing({ queue }: ClientDeps, bytes = listingBytes): MemoryHold {
  return queue.memoryOf(keylessLane).hold(bytes);
}

export function exportEntries(
  deps: ClientDeps,
  options: ExportOptions,
): AsyncGenerator<ExportedEntry> {
  checkOptions("exportEntries", options);
  const { bucket, allBuckets, allOwners } = options;
  if (allOwners && !allBuckets) throw invalidArgument("allOwners requires allBuckets");
  if (allOwners && options.r !== undefined) throw invalidArgument("set allOwners or r, not both");
  if (bucket !== undefined) checkBucket(bucket);
  if (bucket !== undefined && allBuckets)
    throw invalidArgument("set bucket or allBuckets, not both");
  const spec = toScanSpec(allBuckets ? undefined : (bucket ?? ""), options);
  const { gt, gte, lt, lte } = options;
  if (allBuckets && (spec.reverse || (gt ?? gte ?? lt ?? lte) !== undefined))
    throw invalidArgument("gt, gte, lt, lte and reverse apply to one bucket; omit allBuckets");
  const scan = { ...spec, allOwners, retries: exportRetries };
  const snapshot = checkedSnapshot(options.snapshot);
  const currentPages = (one: ScanSpec): Pages =>
    one.bucket === undefined ? everyBucketPages(deps, one) : bucketPages(deps, one, one.bucket);
  const pages =
    snapshot && scan.limit > 0
      ? snapshotPages(deps, scan, snapshot, currentPages)
      : currentPages(scan);
  return exportOf(deps, pages, scan.limit);
}

/** Closes the snapshot of an unfinished export that was garbage collected. The client would otherwise keep renewing it. */
const abandonedExports = new FinalizationRegistry<Pages>((pages) => void pages.return(undefined));

/** A closure of `exportEntries` that referred to the result would keep it from being collected. */
function exportOf(deps: ClientDeps, pages: Pages, limit: number): AsyncGenerator<ExportedEntry> {
  const progress = { hasEnded: false };
  const entries = toExportedEntries(deps, pages, limit, progress);
  abandonedExports.register(entries, pages);
  const iterator = (): AsyncIterableIterator<ExportedEntry> =>
    progress.hasEnded ? endedIterator("exportEntries") : entries;
  return Object.defineProperty(entries, Symbol.asyncIterator, { value: iterator });
}

function checkedSnapshot(option: ExportOptions["snapshot"]): SnapshotOptions | undefined {
  if (typeof option !== "object" || option === null)
    return checkedFlag("snapshot", option ?? true) ? {} : undefined;
  for (const [name, value] of Object.entries(option)) {
    const isKnown = name === "onTaken" || name === "onUnavailable";
    if (!isKnown || (value !== undefined && typeof value !== "function"))
      throw invalidArgument(
        `snapshot.${name} is invalid; pass the functions onTaken and onUnavailable`,
      );
  }
  return option;
}

async function* toExportedEntries(
  deps: ClientDeps,
  pages: Pages,
  limit: number,
  progress: { hasEnded: boolean },
): AsyncGenerator<ExportedEntry> {
  try {
    let count = 0;
    using hold = admitListing(deps);
    for await (const { entries } of pages) {
      if (entries.length > 0) hold.release();
      for (const { key, versions } of entries) {
        const siblings = oldestFirst(versions.siblings).map(({ value, expiresAt, time, dot }) => ({
          value: copyForCaller(value),
          expiresAt: expiresAt === 0 ? undefined : expiresAt,
          time,
          actor: dot.actor,
        }));
        yield { bucket: key.bucket, key: copyForCaller(key.bytes), siblings };
        if (++count === limit) return;
      }
    }
  } finally {
    progress.hasEnded = true;
  }
}

export async function bucketsWithData(deps: ClientDeps, options: ScanOptions): Promise<string[]> {
  checkOptions("bucketsWithData", options);
  const scan = { ...toScanSpec(undefined, options), namesOnly: true, retries: exportRetries };
  const names = new Set<string>();
  for await (const { entries } of everyBucketPages(deps, scan))
    for (const { key } of entries) names.add(key.bucket);
  return [...names].sort();
}

export function toScanSpec(bucket: string | undefined, options: OrderedScanOptions): ScanSpec {
  const reverse = checkedFlag("reverse", options.reverse);
  const prefix = checkedBound(options.prefix, "prefix") ?? new Uint8Array(0);
  const bounds = {
    gt: checkedBound(options.gt, "gt"),
    gte: checkedBound(options.gte, "gte"),
    lt: checkedBound(options.lt, "lt"),
    lte: checkedBound(options.lte, "lte"),
    prefix,
  };
  return {
    bucket,
    prefix,
    range: keyRangeOf(bounds),
    reverse,
    limit: checkedLimit(options.limit),
    r: checkedQuorum("r", options.r),
    timeoutMs: checkedOptionalTimeout(options.timeoutMs),
    signal: checkedSignal(options.signal),
  };
}
