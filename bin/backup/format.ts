/** Constants and types of the backup file, which docs/formats/backup.md describes. */

import type { BucketRecord } from "../../src/index.ts";

export const magic = "everwrite-backup ";
export const formatVersion = 1;
/** The uncompressed first line of a backup file. */
export const signature = `${magic}${formatVersion}\n`;
export const checksumAlgorithm = "sha256";
export const checksumBytes = 32;
/** Distinguishes the manifest from the entry lines before it. */
export const manifestPrefix = '{"manifest":';

/** The manifest stores this as the `resolver` of a consistent bucket. */
export const consistentResolver = "consistent";

export function manifestLine(manifest: Manifest): string {
  const buckets = manifest.buckets.map((bucket) =>
    bucket.consistent ? { ...bucket, resolver: consistentResolver } : bucket,
  );
  return `${JSON.stringify({ manifest: { ...manifest, buckets } })}\n`;
}

export interface Manifest {
  readonly clusterId: string;
  /** The replication factor of the source cluster. */
  readonly n: number;
  /** When the backup started, in ISO 8601 format. */
  readonly startedAt: string;
  /** True if only a read quorum was queried, so that acknowledged writes may be missing. */
  readonly degraded: boolean;
  /** The consistent buckets that are as they were at `takenAt`. Null if the file has no snapshot. */
  readonly snapshot: { readonly takenAt: string; readonly buckets: readonly string[] } | null;
  readonly keys: number;
  /** The settings of every created bucket, including empty ones. */
  readonly buckets: readonly BucketRecord[];
}
