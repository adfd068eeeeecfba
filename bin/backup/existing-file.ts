/** Decides whether `backup create` may discard the file that it replaces. */

import { stat } from "node:fs/promises";
import { CommandError } from "../cli/exit.ts";
import { BackupReader } from "./file-reader.ts";
import type { Manifest } from "./format.ts";
import type { BackupJob } from "./job.ts";

/** Returns why the file at the job's path must be kept, or undefined if `next` supersedes it. */
export async function reasonToKeep(job: BackupJob, next: Manifest): Promise<string | undefined> {
  const existing = await stat(job.path).catch(() => undefined);
  if (existing === undefined || existing.size === 0) return undefined;
  let old: Manifest;
  try {
    const reader = await BackupReader.open(job);
    old = await reader.verify().finally(() => reader.close());
  } catch (error) {
    if (!(error instanceof CommandError)) throw error;
    return error.code === "BACKUP_INVALID" ? "was not a valid backup" : "could not be read";
  }
  if (old.clusterId !== next.clusterId) {
    return `was a backup of another cluster (${old.clusterId.slice(0, 8)})`;
  }
  const hadData = old.keys > 0 || (old.buckets.length > 0 && next.buckets.length === 0);
  return hadData && next.keys === 0 ? "had data, but the new backup is empty" : undefined;
}
