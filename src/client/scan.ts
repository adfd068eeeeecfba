/** Scans the cluster partition by partition. Each page is read from r replicas. */

import { copyAllOut } from "../../native-free-engine/base/copy-out.ts";
import { type Key, partitionOf } from "../core/base/key.ts";
import { partitionsDefault } from "../core/base/limits.ts";
import type { Command, Result } from "../core/commands.ts";
import type { RingState } from "../core/ring/ring-state.ts";
import { oldestFirst } from "../core/versions/last-write-wins.ts";
import type { Entry } from "../core/versions/versions.ts";
import { ClusterError, isClusterError } from "../errors.ts";
import type { ExportedEntry, ExportOptions, Found, ScanOptions } from "./api.ts";
import type { Calls } from "./calls.ts";
import {
  checkBucket,
  checkOptions,
  limitFrom,
  prefixFrom,
  signalFrom,
  timeoutFrom,
} from "./input.ts";
import { foundIn, resolvedAs, resolverOf, unexpected } from "./results.ts";

const pageKeys = 500;
const partitionsAhead = 8;
/**
 * A replica drops replies while its 8 MiB bulk queue is full, which one large sibling set can
 * cause. The pages requested alongside that set then time out, and must not fail a whole export.
 */
const exportRetries = 2;

type Page = Result & { readonly kind: "page" };

export interface ScanParts {
  readonly calls: Calls;
  readonly timeoutMs: number;
  ring(): RingState | undefined;
}

interface Scan {
  /** Undefined: all buckets. */
  readonly bucket: string | undefined;
  /** When scanning all buckets, return one entry per bucket and page, without values. */
  readonly namesOnly?: true;
  /** How many times a page that timed out is requested again. Default 0. */
  readonly retries?: number;
  readonly prefix: Uint8Array;
  readonly limit: number;
  readonly timeoutMs: number;
  readonly signal: AbortSignal | undefined;
}

/** Validates and copies the options before iteration starts, so the prefix buffer can be reused. */
export function scanAll(
  parts: ScanParts,
  bucket: string,
  options: ScanOptions,
): AsyncGenerator<[key: Uint8Array, found: Found]> {
  return pages(parts, scanOf(parts, bucket, options), ({ key, versions }) => [
    copyAllOut(key.bytes),
    resolvedAs(foundIn(versions), resolverOf(parts.ring(), bucket)),
  ]);
}

export function exportEntries(
  parts: ScanParts,
  { bucket, allBuckets, ...options }: ExportOptions,
): AsyncGenerator<ExportedEntry> {
  if (bucket !== undefined) {
    checkBucket(bucket);
    if (allBuckets)
      throw new ClusterError("INVALID_ARGUMENT", "set bucket or allBuckets, not both");
  }
  const scan = scanOf(parts, allBuckets ? undefined : (bucket ?? ""), options);
  return pages(parts, { ...scan, retries: exportRetries }, ({ key, versions }) => ({
    bucket: key.bucket,
    key: copyAllOut(key.bytes),
    siblings: oldestFirst(versions.siblings).map(({ value, expiresAt, time, dot }) => ({
      value: copyAllOut(value),
      expiresAt: expiresAt === 0 ? undefined : expiresAt,
      time,
      actor: dot.actor,
    })),
  }));
}

export async function bucketsWithData(parts: ScanParts, options: ScanOptions): Promise<string[]> {
  const scan: Scan = {
    ...scanOf(parts, undefined, options),
    namesOnly: true,
    retries: exportRetries,
  };
  const names = new Set<string>();
  for await (const name of pages(parts, scan, ({ key }) => key.bucket)) names.add(name);
  return [...names].sort();
}

function scanOf(parts: ScanParts, bucket: string | undefined, options: ScanOptions): Scan {
  checkOptions("scan", options);
  return {
    bucket,
    prefix: prefixFrom(options.prefix),
    limit: limitFrom(options.limit),
    timeoutMs: timeoutFrom(options.timeoutMs, parts.timeoutMs),
    signal: signalFrom(options.signal),
  };
}

function commandOf(scan: Scan, partition: number, after: Key | undefined, limit: number): Command {
  const { bucket, prefix, namesOnly } = scan;
  if (bucket !== undefined) {
    return { kind: "scan", partition, after, limit, bucket, prefix, deadlineMs: 0 };
  }
  const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex");
  const cursor = after && { bucket: after.bucket, key: hex(after.bytes) };
  const args = { partition, after: cursor, limit, prefix: hex(prefix), namesOnly };
  return { kind: "admin", name: "scan-buckets", arguments: JSON.stringify(args), deadlineMs: 0 };
}

/** A 0.1.0 node reports an unknown admin command as INVALID_ARGUMENT. */
function rethrowPageError(cause: unknown): never {
  if (
    !isClusterError(cause, "INVALID_ARGUMENT") ||
    !cause.message.includes("there is no command")
  ) {
    throw cause;
  }
  const message =
    "a node is too old to scan all buckets; upgrade it or connect to an upgraded node";
  throw new ClusterError("PROTOCOL_UNSUPPORTED", message, { cause });
}

/**
 * Prefetches the first page of upcoming partitions while the client has spare capacity. Round trips
 * dominate for small partitions: prefetching makes a scan of 600 keys four times as fast.
 */
async function* pages<T>(
  { calls, ring }: ScanParts,
  scan: Scan,
  convert: (entry: Entry) => T,
): AsyncGenerator<T> {
  const { limit, timeoutMs, signal } = scan;
  const partitions = ring()?.owners.length ?? partitionsDefault;
  // A scan with a limit may end early, so it does not prefetch.
  const aheadMax = limit === Number.POSITIVE_INFINITY ? partitionsAhead : 1;
  const ahead: Promise<Page>[] = [];
  let left = limit;
  let asked = 0;
  const ask = async (partition: number, after: Key | undefined): Promise<Page> => {
    const limit = Math.min(left, pageKeys);
    const { result } = await calls
      .run({
        command: commandOf(scan, partition, after, limit),
        place: { high: partition * (0x100000000 / partitions) },
        token: undefined,
        preferred: 0,
        timeoutMs,
        signal,
      })
      .catch(rethrowPageError);
    if (result.kind !== "page") throw unexpected(result);
    return result;
  };
  // Retries run when the page is needed, one at a time, so they do not fill the queue again.
  const read = async (
    partition: number,
    after?: Key,
    prefetched?: Promise<Page>,
  ): Promise<Page> => {
    let pending = prefetched ?? ask(partition, after);
    for (let retries = scan.retries ?? 0; retries > 0; retries--) {
      try {
        return await pending;
      } catch (error) {
        if (!isClusterError(error, "READ_TIMEOUT")) throw error;
        pending = ask(partition, after);
      }
    }
    return pending;
  };
  for (let partition = 0; partition < partitions && left > 0; partition++) {
    const end = Math.min(partitions, partition + aheadMax);
    for (; asked < end && (asked === partition || calls.hasRoomToSpare); asked++) {
      const first = ask(asked, undefined);
      // Prevents an unhandled rejection if the scan ends before this page is awaited.
      first.catch(() => undefined);
      ahead.push(first);
    }
    let page: Page | undefined = await read(partition, undefined, ahead.shift());
    while (page !== undefined) {
      for (const entry of page.entries) {
        yield convert(entry);
        left -= 1;
        if (left === 0) return;
      }
      page = page.next === undefined ? undefined : await read(partition, page.next);
    }
  }
}

/** Finds one key by scanning its partition, which is far slower than a `get`. */
export async function scanForKey(
  { calls, ring }: ScanParts,
  key: Key,
  { remainingMs, signal }: { remainingMs(): number; readonly signal: AbortSignal | undefined },
): Promise<Found | undefined> {
  const partition = partitionOf(key, ring()?.owners.length ?? partitionsDefault);
  const { bucket, bytes: prefix } = key;
  let after: Key | undefined;
  do {
    const { result } = await calls.run({
      command: { kind: "scan", partition, after, limit: pageKeys, bucket, prefix, deadlineMs: 0 },
      place: key,
      token: undefined,
      preferred: 0,
      timeoutMs: remainingMs(),
      signal,
    });
    if (result.kind !== "page") throw unexpected(result);
    const entry = result.entries.find((one) => one.key.bytes.length === prefix.length);
    if (entry !== undefined) return foundIn(entry.versions);
    after = result.next;
  } while (after !== undefined);
  return undefined;
}
