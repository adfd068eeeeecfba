/** Frees blob files, by running compactions that relocate their live values (blob-relocation.ts). */
import { type BlobFileUsage, totalReferencedBytes } from "../blob/usage.ts";
import type { DiskSpaceMonitor } from "../env/disk-space.ts";
import type { Version } from "../manifest/version.ts";
import type { EngineSettings } from "../options.ts";
import type { LsmTree } from "../read/tree.ts";
import { nextFilesToFree, tablesReferringTo } from "./blob-relocation.ts";
import type { JobRunner } from "./job-runner.ts";
import { type CompactionPlan, planRewrite } from "./picker.ts";
import type { PlanSource } from "./policy.ts";
import { compactionSpaceError } from "./space-limiter.ts";

export interface BlobCollectorDeps {
  readonly settings: EngineSettings;
  readonly diskSpace: DiskSpaceMonitor;
  readonly tree: LsmTree;
  readonly jobs: JobRunner;
}

/**
 * Frees the files, preferably in order, for as long as `isActive` is true. Skips damaged files.
 * `compact` must run at least the first plan of its source.
 */
export async function collectBlobFiles(
  deps: BlobCollectorDeps,
  files: readonly BlobFileUsage[],
  isActive: () => boolean,
  compact: (next: PlanSource) => Promise<void>,
): Promise<void> {
  const { jobs, diskSpace, tree } = deps;
  for (let rest = files; rest.length > 0 && isActive();) {
    await jobs.withBorrowedReserve(async () => {
      const freeBytes = await diskSpace.compactionBytesAvailable(true);
      const targets = nextFilesToFree(rest, freeBytes);
      // A partial copy would free nothing.
      const copiedBytes = totalReferencedBytes(targets);
      if (copiedBytes > freeBytes) throw compactionSpaceError(copiedBytes, freeBytes);
      const selected = new Set(targets);
      rest = rest.filter((file) => !selected.has(file));
      const next: PlanSource = (version) =>
        isActive() ? planRelocation(deps, version, targets) : undefined;
      while (next(tree.tableSet.version) !== undefined) await compact(next);
    });
  }
}

/** Plans the rewrite of one table that refers to the files. */
function planRelocation(
  { jobs, settings }: BlobCollectorDeps,
  version: Version,
  targets: readonly BlobFileUsage[],
): CompactionPlan | undefined {
  const blobTargets = jobs.skippedBlobFiles.exclude(version, targets);
  const [table] = tablesReferringTo(version, blobTargets);
  const plan = table && planRewrite(version, settings.tuning.limits, table, new Set());
  return plan?.kind === "merge" ? { ...plan, blobTargets } : plan;
}
