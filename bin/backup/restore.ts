/** Restores a backup. The file and the target cluster are checked before the first write. */

import { resolve } from "node:path";
import { runAuditedJob } from "../../src/calls/audited-job.ts";
import type { Client, ExportOptions } from "../../src/client/api.ts";
import { isClusterError } from "../../src/errors.ts";
import type { BucketRecord, Status } from "../../src/index.ts";
import { describeKey, quote } from "../cli/bytes.ts";
import { CommandError, exitCodes } from "../cli/exit.ts";
import { withBulkClient } from "../cluster/connection.ts";
import { confirm, isPromptVisible } from "../cluster/membership.ts";
import { createBucketWithHint } from "../data/bucket-kinds.ts";
import { ClusterWriter, consistentValues, type ImportCounts } from "../data/cluster-writer.ts";
import { usableHome } from "../data/consistent-buckets.ts";
import { EntryOrder } from "./entry-order.ts";
import type { BackupReader } from "./file-reader.ts";
import type { Manifest } from "./format.ts";
import { attemptMs, type BackupJob } from "./job.ts";
import { waitUntilReady } from "./readiness.ts";
import { verifySelection } from "./selection.ts";

/** Four full frames. An empty target returns no values, so the writer's byte limit bounds memory. */
const putsInFlightIfEmpty = 1024;
/** Dropping or changing the bucket would affect the keys of other prefixes. */
const prefixMismatchHint =
  'select other buckets with --bucket, or restore the backup into another database and copy the keys with "kvctl export" and "kvctl import"; nothing was changed';

/** Returns undefined if the user declines to overwrite the cluster's data. */
export async function restoreBackup(job: BackupJob, reader: BackupReader) {
  const selected = job.selectedBuckets;
  const manifest = await (selected ? verifySelection(reader, selected) : reader.verify());
  return withReadyCluster(job, async (client, status) => {
    const existing = await client.buckets();
    const buckets = planBuckets(job, manifest.buckets, existing, status.n);
    await checkSiblingsFit(job, reader, manifest.buckets, existing);
    const target = await findTargetWithData(job, client);
    if (target !== undefined && !(await confirmOverwrite(job, target))) return undefined;
    // The scan reads a quorum. It shows that every owner is empty only if the replicas are identical.
    const isEmpty = target === undefined && status.rootsAgree;
    const counts = await runRestoreJob(job, reader, client, manifest, async () => {
      for (const bucket of buckets) await createBucket(job, client, bucket);
      return writeEntries(job, reader, client, { n: status.n, isEmpty }, manifest);
    });
    return { ...manifest, ...counts };
  });
}

/** Connects, and calls `restore` once every node is up and has its data. */
export function withReadyCluster<T>(
  job: BackupJob,
  restore: (client: Client, status: Status) => Promise<T>,
): Promise<T> {
  const restoreIfReady = async (client: Client): Promise<T> => {
    const { status, problem } = await waitUntilReady(job, client);
    if (problem === undefined) return restore(client, status);
    const hint =
      "start or remove the nodes that are down, fix full or stalled disks, or wait longer with --wait 10m";
    throw new CommandError("CLUSTER_DEGRADED", `cannot restore: ${problem}`, { hint });
  };
  // A write waits for every owner, so a hedged copy at another owner cannot finish sooner.
  return withBulkClient(job.invocation, restoreIfReady, "aware", { attemptMs, hedge: false });
}

/** Runs the writes of a restore, and reports them to the audit log, which must not get a key or prefix. */
export async function runRestoreJob<T extends { restored: number; deleted?: number }>(
  { path, selectedBuckets, prefix }: BackupJob,
  reader: BackupReader,
  client: Client,
  { keys }: Manifest,
  run: () => Promise<T>,
): Promise<T> {
  // The file may have changed while the command waited for the cluster or for the user.
  await reader.checkUnchanged();
  return runAuditedJob(client, {
    name: "backup-restore",
    subject: {
      keys,
      file: resolve(path),
      ...(selectedBuckets && { buckets: JSON.stringify([...selectedBuckets]) }),
      ...(prefix && { hasPrefix: true, replace: prefix.replaces }),
    },
    run,
    summarize: ({ restored, deleted }) => ({ restored, deleted }),
  });
}

async function createBucket(job: BackupJob, client: Client, bucket: BucketRecord): Promise<void> {
  job.signal.throwIfAborted();
  const { name, ...settings } = bucket;
  const home = await usableHome(client, bucket.home);
  if (bucket.home !== undefined && home === undefined) {
    const problem = `bucket ${quote(name)}: the cluster has no data centre ${quote(bucket.home)}`;
    job.warn("HOME_CHANGED", `${problem}; using that of the queried node as the home`);
  }
  await createBucketWithHint(client, name, { ...settings, home });
}

/** Returns the buckets to create. Existing buckets keep their settings, as their keys need them. */
export function planBuckets(
  job: BackupJob,
  saved: readonly BucketRecord[],
  existing: readonly BucketRecord[],
  n: number,
): BucketRecord[] {
  const missing: BucketRecord[] = [];
  for (const bucket of saved) {
    const subject = `bucket ${quote(bucket.name)}`;
    const wanted = { ...bucket, r: Math.min(bucket.r, n), w: Math.min(bucket.w, n) };
    const current = existing.find(({ name }) => name === bucket.name);
    // An ordinary bucket becomes consistent if it has no data. Otherwise its creation fails.
    if (current === undefined || (bucket.consistent && !current.consistent)) {
      missing.push(wanted);
      if (job.prefix || (bucket.r <= n && bucket.w <= n)) continue;
      const change = `from r=${bucket.r} w=${bucket.w} to r=${wanted.r} w=${wanted.w}`;
      job.warn("QUORUM_LOWERED", `${subject}: lowering quorums ${change}, because n=${n}`);
    } else if (current.resolver !== bucket.resolver) {
      const message = `${subject} has resolver ${current.resolver}, but ${bucket.resolver} in the backup`;
      const remedy = current.consistent ? "drop NAME" : `set NAME --resolver ${bucket.resolver}`;
      const hint = job.prefix
        ? prefixMismatchHint
        : `run "kvctl bucket ${remedy}", then restore again`;
      throw new CommandError("BUCKET_EXISTS", message, { exit: exitCodes.conflict, hint });
    } else if (formatSettings(current) !== formatSettings(wanted)) {
      const difference = `${formatSettings(current)}; the backup has ${formatSettings(bucket)}`;
      job.warn("SETTINGS_KEPT", `${subject} already exists and keeps ${difference}`);
    }
  }
  return missing;
}

/**
 * Refuses siblings for a bucket that has become consistent since the backup. It reads the file again
 * only if the cluster has such a bucket. The manifest omits the buckets that were never created.
 */
export async function checkSiblingsFit(
  job: BackupJob,
  reader: BackupReader,
  saved: readonly BucketRecord[],
  existing: readonly BucketRecord[],
): Promise<void> {
  const converted = new Map<string, BucketRecord>();
  for (const bucket of existing) {
    if (bucket.consistent && job.selectedBuckets?.has(bucket.name) !== false)
      converted.set(bucket.name, bucket);
  }
  for (const { name, consistent } of saved) if (consistent) converted.delete(name);
  if (converted.size === 0) return;
  let checked = 0;
  for await (const entries of reader.entryBatches()) {
    for (const entry of entries) {
      const bucket = converted.get(entry.bucket ?? "");
      if (bucket === undefined || !job.selects(entry)) continue;
      if (consistentValues(entry, bucket).length < 2) continue;
      const subject = describeKey(entry.key, bucket.name);
      const message = `${subject} has siblings in the backup, but the bucket is now consistent`;
      const remedy = 'run "kvctl bucket drop NAME" first, or select other buckets with --bucket';
      const hint = job.prefix ? prefixMismatchHint : `${remedy}; nothing was changed`;
      throw new CommandError("BUCKET_EXISTS", message, { exit: exitCodes.conflict, hint });
    }
    checked += entries.length;
    job.reportProgress("verified", checked, "keys");
  }
}

function formatSettings({ r, w, ttlMs, consistent, home }: BucketRecord): string {
  return `${consistent ? `consistent home=${home}` : `r=${r} w=${w}`} ttlMs=${ttlMs}`;
}

/** Warns that `target` has data, and asks for confirmation on a terminal. */
function confirmOverwrite(job: BackupJob, target: string): Promise<boolean> {
  const effect = "keys in the backup are overwritten, and other keys are kept";
  job.warn("TARGET_NOT_EMPTY", `${target} already has data; ${effect}`);
  const question = "overwrite the current values, even if they are newer than the backup?";
  return confirmRestore(job, question);
}

export async function confirmRestore(job: BackupJob, question: string): Promise<boolean> {
  if (!isPromptVisible()) return true;
  job.progress.finish();
  const answer = await confirm(job.invocation, question, job.signal);
  if (answer !== "interrupted") return answer === "yes";
  throw new CommandError("INTERRUPTED", "interrupted; nothing was changed");
}

/** Describes the cluster or the first selected bucket that has a key, if any. */
async function findTargetWithData({ selectedBuckets, signal }: BackupJob, client: Client) {
  const hasData = async (options: ExportOptions): Promise<boolean> => {
    for await (const _ of client.exportEntries({ ...options, limit: 1, snapshot: false, signal }))
      return true;
    return false;
  };
  if (selectedBuckets === undefined)
    return (await hasData({ allBuckets: true })) ? "the cluster" : undefined;
  for (const name of selectedBuckets) {
    if (await hasData({ bucket: name || undefined }))
      return name === "" ? "the default bucket" : `bucket ${quote(name)}`;
  }
  return undefined;
}

export async function writeEntries(
  job: BackupJob,
  reader: BackupReader,
  client: Client,
  { n, isEmpty }: { readonly n: number; readonly isEmpty: boolean },
  { keys: totalKeys, buckets }: Manifest,
) {
  const counts = { imported: 0, expired: 0 };
  const writer = newWriter(job, client, counts, n, isEmpty ? putsInFlightIfEmpty : undefined);
  const order = new EntryOrder();
  // The keys of a snapshot come first, in key order.
  const consistent = new Set(buckets.filter((one) => one.consistent).map(({ name }) => name));
  const addAll = async (): Promise<void> => {
    for await (const entries of reader.entryBatches()) {
      for (const entry of entries) {
        if (!job.selects(entry)) continue;
        if (job.rateLimiter?.add([entry.key, entry.value, ...(entry.siblings ?? [])]))
          await job.rateLimiter.wait();
        const isNew = isEmpty && !consistent.has(entry.bucket ?? "") && order.advance(entry);
        if (writer.add(entry, isNew)) await writer.waitForCapacity();
      }
      job.reportProgress("restored", counts.imported, "keys", totalKeys);
    }
  };
  try {
    await addAll().finally(() => writer.finish());
  } catch (error) {
    if (!isClusterError(error) && !(error instanceof CommandError)) throw error;
    const hint = `restored ${counts.imported} of ${totalKeys} keys; fix the cause and restore again`;
    throw Object.assign(error, { hint });
  }
  return { restored: counts.imported - counts.expired, expired: counts.expired };
}

export function newWriter(
  { signal, prefix }: BackupJob,
  client: Client,
  counts: ImportCounts,
  n: number,
  putsInFlightMax?: number,
): ClusterWriter {
  // Unless a key is absent, read all n replicas before its write. An interrupted restore may have
  // reached only one, and a value missing from the causal context would survive as a duplicate
  // sibling. Write to all n, so that a read with any r finds the key once the restore ends.
  const options = { onlyBucket: undefined, isBlind: false, r: n, w: n, strict: true };
  const deletesNewerKeys = prefix?.replaces === true;
  return new ClusterWriter(client, counts, {
    ...options,
    putsInFlightMax,
    deletesNewerKeys,
    signal,
  });
}
