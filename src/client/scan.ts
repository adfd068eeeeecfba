/** Scans the cluster partition by partition. Each page is read from r replicas. */

import { copyForCaller } from "../../native-free-engine/base/copy-out.ts";
import { decodeUtf8Key, type KeyEncoding } from "../../native-free-engine/base/value-encoding.ts";
import { type Key, partitionOf } from "../core/base/key.ts";
import { partitionsDefault } from "../core/base/limits.ts";
import type { Command, ResultOf } from "../core/commands.ts";
import type { RingState } from "../core/ring/ring-state.ts";
import { oldestFirst } from "../core/versions/last-write-wins.ts";
import type { Entry } from "../core/versions/versions.ts";
import { ClusterError, invalidArgument, isClusterError } from "../errors.ts";
import type {
  BytesInput,
  ExportedEntry,
  ExportOptions,
  Found,
  KeyScanOptions,
  ResumableScan,
  ScanOptions,
} from "./api.ts";
import type { CallRequest } from "./call.ts";
import type { CallDispatcher } from "./call-dispatcher.ts";
import {
  checkBucket,
  checkedLimit,
  checkedPrefix,
  checkedSignal,
  checkedTimeout,
  checkOptions,
} from "./input.ts";
import { foundFromScan, unexpectedReplyError } from "./results.ts";
import { formatCursor, parseCursor } from "./scan-cursor.ts";

const keysPerPage = 500;
const prefetchPartitions = 8;
/**
 * Maximum retries of an export page that timed out. A healthy replica can drop a reply when a large
 * key in another page fills its 8 MiB send queue.
 */
const exportRetries = 2;

type Page = ResultOf<"page">;

export interface ClientDeps {
  readonly calls: CallDispatcher;
  readonly timeoutMs: number;
  ring(): RingState | undefined;
}

/** The validated options of a scan. */
interface ScanSpec {
  /** The bucket to scan, or undefined for all buckets. */
  readonly bucket: string | undefined;
  /** If true, each page lists one entry per bucket and no values. Only for scans of all buckets. */
  readonly namesOnly?: boolean;
  /** If true, each page is read from every owner. Only for scans of all buckets. */
  readonly allOwners?: boolean | undefined;
  /** Asks the node to omit values. A protocol 1 node sends them anyway. */
  readonly keysOnly?: boolean;
  /** How many times a page that timed out is requested again. Default 0. */
  readonly retries?: number;
  /** The key after which the scan resumes. */
  readonly after?: Key | undefined;
  /** Called at the end of the last partition, but not if the scan stops at its limit. */
  readonly onComplete?: () => void;
  readonly prefix: Uint8Array;
  readonly limit: number;
  readonly timeoutMs: number;
  readonly signal: AbortSignal | undefined;
}

/** Scans a bucket. Copies the options before returning, so the caller can reuse `prefix`. */
export function scanBucket<T>(
  deps: ClientDeps,
  bucket: string,
  options: KeyScanOptions<KeyEncoding>,
  content: "keys" | "entries",
  convert: (key: BytesInput, entry: Entry) => T,
): ResumableScan<T> {
  const { keyEncoding = "view" } = options;
  if (keyEncoding !== "view" && keyEncoding !== "utf8") {
    throw invalidArgument(`keyEncoding must be "view" or "utf8", got ${String(keyEncoding)}`);
  }
  const scan = { ...toScanSpec(deps, bucket, options), keysOnly: content === "keys" };
  let lastKey = parseCursor(bucket, scan.prefix, options.cursor);
  let isComplete = false;
  const onComplete = (): void => {
    isComplete = true;
  };
  const items = scanEntries(deps, { ...scan, after: lastKey, onComplete }, (entry) => {
    const { bytes } = entry.key;
    const key = keyEncoding === "utf8" ? decodeUtf8Key(bytes, ClusterError) : copyForCaller(bytes);
    const item = convert(key, entry);
    lastKey = entry.key;
    return item;
  });
  const get = () => (isComplete ? undefined : formatCursor(bucket, scan.prefix, lastKey?.bytes));
  return Object.defineProperty(items, "cursor", { get }) as typeof items & ResumableScan<T>;
}

export function exportEntries(
  deps: ClientDeps,
  options: ExportOptions,
): AsyncGenerator<ExportedEntry> {
  checkOptions("exportEntries", options);
  const { bucket, allBuckets, allOwners } = options;
  if (allOwners && !allBuckets) throw invalidArgument("allOwners requires allBuckets");
  if (bucket !== undefined) checkBucket(bucket);
  if (bucket !== undefined && allBuckets)
    throw invalidArgument("set bucket or allBuckets, not both");
  const scan = toScanSpec(deps, allBuckets ? undefined : (bucket ?? ""), options);
  return scanEntries(deps, { ...scan, allOwners, retries: exportRetries }, ({ key, versions }) => ({
    bucket: key.bucket,
    key: copyForCaller(key.bytes),
    siblings: oldestFirst(versions.siblings).map(({ value, expiresAt, time, dot }) => ({
      value: copyForCaller(value),
      expiresAt: expiresAt === 0 ? undefined : expiresAt,
      time,
      actor: dot.actor,
    })),
  }));
}

export async function bucketsWithData(deps: ClientDeps, options: ScanOptions): Promise<string[]> {
  checkOptions("bucketsWithData", options);
  const scan = { ...toScanSpec(deps, undefined, options), namesOnly: true, retries: exportRetries };
  const names = new Set<string>();
  for await (const name of scanEntries(deps, scan, ({ key }) => key.bucket)) names.add(name);
  return [...names].sort();
}

function toScanSpec(deps: ClientDeps, bucket: string | undefined, options: ScanOptions): ScanSpec {
  return {
    bucket,
    prefix: checkedPrefix(options.prefix),
    limit: checkedLimit(options.limit),
    timeoutMs: checkedTimeout(options.timeoutMs, deps.timeoutMs),
    signal: checkedSignal(options.signal),
  };
}

function pageCommand(scan: ScanSpec, partition: number, limit: number, after?: Key): Command {
  const { bucket, prefix, namesOnly, keysOnly, allOwners } = scan;
  if (bucket !== undefined) {
    return { kind: "scan", partition, after, limit, bucket, prefix, keysOnly, deadlineMs: 0 };
  }
  const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex");
  const cursor = after && { bucket: after.bucket, key: hex(after.bytes) };
  const args = { partition, after: cursor, limit, prefix: hex(prefix), namesOnly, allOwners };
  return { kind: "admin", name: "scan-buckets", arguments: JSON.stringify(args), deadlineMs: 0 };
}

async function requestPage(
  calls: CallDispatcher,
  { command, position, timeoutMs, signal }: Omit<CallRequest, "signedContext" | "preferred">,
): Promise<Page> {
  const request = { command, position, signedContext: undefined, preferred: 0, timeoutMs, signal };
  const { result } = await calls.run(request).catch(rethrowPageError);
  if (result.kind !== "page") throw unexpectedReplyError(result);
  return result;
}

/** Rethrows a scan error. Throws PROTOCOL_UNSUPPORTED if the node does not know `scan-buckets`. */
function rethrowPageError(cause: unknown): never {
  if (!isClusterError(cause, "INVALID_ARGUMENT")) throw cause;
  if (!cause.message.includes("there is no command")) throw cause;
  const message =
    "a node is too old to scan all buckets; upgrade it or connect to an upgraded node";
  throw new ClusterError("PROTOCOL_UNSUPPORTED", message, { cause });
}

/**
 * Yields the entries of all partitions. While the client has spare capacity, it prefetches the
 * first page of the next partitions. Prefetching makes a scan of 600 keys four times as fast.
 */
async function* scanEntries<T>(
  { calls, ring }: ClientDeps,
  scan: ScanSpec,
  convert: (entry: Entry) => T,
): AsyncGenerator<T> {
  const { limit, timeoutMs, signal } = scan;
  if (limit === 0) return;
  const partitions = ring()?.owners.length ?? partitionsDefault;
  // A scan with a limit may end early, so it does not prefetch.
  const prefetchMax = limit === Number.POSITIVE_INFINITY ? prefetchPartitions : 1;
  const prefetchQueue: Promise<Page>[] = [];
  let remaining = limit;
  const firstPartition = scan.after === undefined ? 0 : partitionOf(scan.after, partitions);
  const startOf = (partition: number) => (partition === firstPartition ? scan.after : undefined);
  let nextToFetch = firstPartition;
  const fetchPage = async (partition: number, after: Key | undefined): Promise<Page> => {
    const limit = Math.min(remaining, keysPerPage);
    const command = pageCommand(scan, partition, limit, after);
    const position = { high: partition * (0x100000000 / partitions) };
    return requestPage(calls, { command, position, timeoutMs, signal });
  };
  // Reads a page, retrying on timeout. Retries run one at a time, because a page can time out when
  // concurrent pages overflow the replica's send queue.
  const read = async (partition: number, after?: Key, prefetched?: Promise<Page>) => {
    let pending = prefetched ?? fetchPage(partition, after);
    for (let retries = scan.retries ?? 0; retries > 0; retries--) {
      try {
        return await pending;
      } catch (error) {
        if (!isClusterError(error, "READ_TIMEOUT")) throw error;
        pending = fetchPage(partition, after);
      }
    }
    return pending;
  };
  for (let partition = firstPartition; partition < partitions; partition++) {
    const end = Math.min(partitions, partition + prefetchMax);
    while (nextToFetch < end && (nextToFetch === partition || calls.hasSpareCapacity)) {
      const first = fetchPage(nextToFetch, startOf(nextToFetch));
      nextToFetch += 1;
      // Prevents an unhandled rejection if the scan ends before this page is awaited.
      first.catch(() => undefined);
      prefetchQueue.push(first);
    }
    let page: Page | undefined = await read(partition, startOf(partition), prefetchQueue.shift());
    while (page !== undefined) {
      for (const entry of page.entries) {
        yield convert(entry);
        remaining -= 1;
        if (remaining === 0) return;
      }
      page = page.next === undefined ? undefined : await read(partition, page.next);
    }
  }
  scan.onComplete?.();
}

/** Finds one key by scanning its partition, which is far slower than a `get`. */
export async function scanForKey(
  { calls, ring }: ClientDeps,
  key: Key,
  remainingMs: () => number,
  signal: AbortSignal | undefined,
): Promise<Found | undefined> {
  const partition = partitionOf(key, ring()?.owners.length ?? partitionsDefault);
  const { bucket, bytes: prefix } = key;
  const limit = keysPerPage;
  let after: Key | undefined;
  do {
    const timeoutMs = remainingMs();
    const command: Command = {
      kind: "scan",
      partition,
      after,
      limit,
      bucket,
      prefix,
      deadlineMs: 0,
    };
    const result = await requestPage(calls, { command, position: key, timeoutMs, signal });
    const entry = result.entries.find((one) => one.key.bytes.length === prefix.length);
    if (entry !== undefined) return foundFromScan(entry.versions);
    after = result.next;
  } while (after !== undefined);
  return undefined;
}
