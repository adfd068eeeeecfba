/** Exports consistent buckets from a snapshot: opens it, renews its lease, reads it and closes it. */

import {
  clearInterval,
  performance,
  setInterval,
} from "../../../native-free-engine/base/real-timers.ts";
import { unexpectedReplyError } from "../../calls/backend.ts";
import { keyOrderCommand, type Pages, readPage } from "../../calls/pages.ts";
import { retry } from "../../calls/retry.ts";
import { ClusterError, isClusterError } from "../../errors.ts";
import { backoffMs } from "../../model/base/backoff.ts";
import type { Key } from "../../model/base/key.ts";
import { keyRangeOf } from "../../model/base/key-range.ts";
import {
  type OpenedSnapshot,
  type SnapshotBucket,
  type SnapshotPlan,
  snapshotLimits,
} from "../../model/base/snapshot.ts";
import type { BucketRecord } from "../../model/ring/ring-state.ts";
import type { Entry } from "../../model/versions/versions.ts";
import type { SnapshotOptions } from "../api.ts";
import { type ClientDeps, listingBackend } from "../client-deps.ts";
import { bucketPages, type ScanSpec } from "./scan-pages.ts";
import { SnapshotLocks } from "./snapshot-locks.ts";

const renewIntervalMs = snapshotLimits.idleMs / 3;
const openMsMax = 30_000;
/** If the nodes take longer, the lease closes the snapshot. */
const closeMs = 1_000;
const backoffMsMin = 50;
const backoffMsMax = 1_000;
/** After these errors of an open or a page, the current data may still be readable. */
const refusalCodes = new Set(["SNAPSHOT_UNAVAILABLE", "FORBIDDEN"]);
const lossCodes = new Set(["SNAPSHOT_UNAVAILABLE", "READ_TIMEOUT"]);

/**
 * Yields the consistent buckets first, so that the snapshot closes early, and then the others through
 * `currentPages`. The caller applies the limit, because a locked entry may resolve to nothing.
 */
export async function* snapshotPages(
  deps: ClientDeps,
  scan: ScanSpec,
  options: SnapshotOptions,
  currentPages: (scan: ScanSpec) => Pages,
): Pages {
  const giveUp = (error: unknown, codes: ReadonlySet<string>): undefined => {
    if (!isClusterError(error) || !codes.has(error.code)) throw error;
    if (options.onUnavailable === undefined) throw withRemedy(error);
    options.onUnavailable(error);
  };
  const snapshot = await open(deps, scan).catch(async (error: unknown) => {
    const isIrrelevant = isClusterError(error, "FORBIDDEN") && !(await needsSnapshot(deps, scan));
    return isIrrelevant ? undefined : giveUp(error, refusalCodes);
  });
  if (snapshot === undefined) return yield* currentPages(scan);
  if (snapshot.buckets.length === 0) return yield* currentPages({ ...scan, ordinaryOnly: true });
  const names = snapshot.buckets.map(({ name }) => name);
  let doneCount = 0;
  let after: Key | undefined;
  const close = keepOpen(deps, snapshot, scan);
  try {
    options.onTaken?.({ time: snapshot.plans[0]!.time, buckets: [...names] });
    for (const bucket of snapshot.buckets) {
      for await (const page of readBucket(deps, scan, bucket, snapshot.plans[bucket.plan]!)) {
        after = page.entries.at(-1)?.key ?? after;
        yield page;
      }
      [doneCount, after] = [doneCount + 1, undefined];
    }
  } catch (error) {
    giveUp(error, lossCodes);
  } finally {
    await close();
  }
  const isLost = doneCount < names.length;
  if (isLost) yield* currentPages({ ...scan, bucket: names[doneCount], after });
  if (scan.bucket !== undefined) return;
  const skippedBuckets = names.slice(0, doneCount + 1);
  // A consistent bucket that is newer than the snapshot could hold parts of transactions.
  yield* currentPages({ ...scan, skippedBuckets, ordinaryOnly: !isLost });
}

function withRemedy(cause: ClusterError): ClusterError {
  const remedy =
    "to export current values, which can hold part of a transaction, pass snapshot: false";
  return new ClusterError(cause.code, `${cause.message}; ${remedy}`, { cause, applied: "no" });
}

/** Whether the export of a token that may not take snapshots would read a consistent bucket. */
async function needsSnapshot(deps: ClientDeps, scan: ScanSpec): Promise<boolean> {
  // The scan of all buckets refuses such a token too, and its error names the real cause.
  if (scan.bucket === undefined) return false;
  // Ask the node, because the client's copy of the ring can be missing or older than the bucket.
  const json = await runAdmin(deps, "bucket-list", {}, scan);
  const { buckets }: { buckets: BucketRecord[] } = JSON.parse(json);
  return buckets.some(({ name, consistent }) => consistent && name === scan.bucket);
}

/** When each client last opened a snapshot. A node keeps only a few open, so a burst of exports takes turns. */
const lastOpenedAt = new WeakMap<ClientDeps["queue"], number>();

async function open(deps: ClientDeps, scan: ScanSpec): Promise<OpenedSnapshot> {
  const { queue } = deps;
  const waitMs = Math.min(scan.timeoutMs ?? deps.timeoutMs, openMsMax);
  const calledAt = performance.now();
  const restarts = scan.timeoutMs === undefined && queue.hasDefaultTimeout;
  const deadline = (): number =>
    Math.max(calledAt, (restarts && lastOpenedAt.get(queue)) || 0) + waitMs;
  const json = await retry(
    () => runAdmin(deps, "snapshot-open", { bucket: scan.bucket }, scan),
    (error, attempts) =>
      isClusterError(error, "SNAPSHOT_UNAVAILABLE") && performance.now() < deadline()
        ? Math.random() * backoffMs(attempts, backoffMsMin, backoffMsMax)
        : undefined,
  );
  lastOpenedAt.set(queue, performance.now());
  return JSON.parse(json);
}

/**
 * Renews the lease on a timer, because the caller may read slowly. Returns a function that closes the
 * snapshot. If a failure of either matters, the next page reports it.
 */
function keepOpen(
  deps: ClientDeps,
  { id }: OpenedSnapshot,
  { signal }: ScanSpec,
): () => Promise<unknown> {
  const send = (name: string, timeoutMs: number): Promise<unknown> =>
    runAdmin(deps, name, { id }, { timeoutMs, signal: undefined }).catch((error: unknown) => {
      if (isClusterError(error, "CLOSED")) clearInterval(timer);
    });
  const close = (): Promise<unknown> => {
    clearInterval(timer);
    return send("snapshot-close", closeMs);
  };
  const renew = () => (signal?.aborted ? close() : send("snapshot-renew", renewIntervalMs));
  const timer = setInterval(renew, renewIntervalMs).unref();
  return close;
}

async function* readBucket(
  deps: ClientDeps,
  scan: ScanSpec,
  { name: bucket, createdIn }: SnapshotBucket,
  snapshot: SnapshotPlan,
): Pages {
  const read = async (key: Uint8Array): Promise<Entry | undefined> => {
    const listing = { bucket, range: keyRangeOf({ gte: key, lte: key }), reverse: false, snapshot };
    const command = keyOrderCommand(listing, undefined, { limit: 1, deadlineMs: 0 });
    return (await readPage(listingBackend(deps, scan), command, scan)).entries[0];
  };
  const locks = new SnapshotLocks({ ...scan, time: snapshot.time, createdIn, read });
  const unlimited = { ...scan, snapshot, limit: Number.POSITIVE_INFINITY };
  for await (const page of bucketPages(deps, unlimited, bucket))
    yield { ...page, entries: await locks.resolve(page.entries) };
  locks.checkUpTo("end");
}

export async function runAdmin(
  deps: ClientDeps,
  name: string,
  args: object,
  limits: Pick<ScanSpec, "timeoutMs" | "signal">,
): Promise<string> {
  const command = { kind: "admin", name, arguments: JSON.stringify(args), deadlineMs: 0 } as const;
  const { result } = await listingBackend(deps, limits).send(command);
  if (result.kind !== "answer") throw unexpectedReplyError(result);
  return result.json;
}
