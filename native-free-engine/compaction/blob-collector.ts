/** Frees blob files, by running compactions that relocate their live values (blob-relocation.ts). */
import { type BlobFileUsage, totalReferencedBytes } from "../blob/usage.ts";
import type { DiskSpaceMonitor } from "../env/disk-space.ts";
import type { EngineSettings } from "../options.ts";
import type { LsmTree } from "../read/tree.ts";
import { nextFilesToFree, tablesReferringTo } from "./blob-relocation.ts";
import { planRewrite } from "./picker.ts";
import type { JobScheduler } from "./scheduler.ts";
import { compactionSpaceError } from "./space-limiter.ts";

export interface BlobCollectorDeps {
  readonly settings: EngineSettings;
  readonly diskSpace: DiskSpaceMonitor;
  readonly tree: LsmTree;
  readonly scheduler: JobScheduler;
}

/** Frees the files, preferably in order, for as long as `isActive` is true. Skips damaged files. */
export async function collectBlobFiles(
  deps: BlobCollectorDeps,
  files: readonly BlobFileUsage[],
  isActive: () => boolean,
): Promise<void> {
  const { scheduler, diskSpace } = deps;
  for (let rest = files; rest.length > 0 && isActive(); ) {
    await scheduler.withBorrowedReserve(async () => {
      const freeBytes = await diskSpace.compactionBytesAvailable(true);
      const targets = nextFilesToFree(rest, freeBytes);
      // A partial copy would free nothing.
      const copiedBytes = totalReferencedBytes(targets);
      if (copiedBytes > freeBytes) throw compactionSpaceError(copiedBytes, freeBytes);
      const selected = new Set(targets);
      rest = rest.filter((file) => !selected.has(file));
      while (isActive() && (await relocateOnce(deps, targets, isActive)));
    });
  }
}

/** Rewrites one table that refers to the files. Returns false if there is none. */
async function relocateOnce(
  { scheduler, tree, settings }: BlobCollectorDeps,
  targets: readonly BlobFileUsage[],
  isActive: () => boolean,
): Promise<boolean> {
  let didRun = false;
  await scheduler.runManualCompaction(() => {
    if (didRun || !isActive()) return undefined;
    const { version } = tree.tableSet;
    const blobTargets = scheduler.skippedBlobFiles.exclude(version, targets);
    const [table] = tablesReferringTo(version, blobTargets);
    const plan = table && planRewrite(version, settings.tuning.limits, table, new Set());
    didRun = plan !== undefined;
    return plan?.kind === "merge" ? { ...plan, blobTargets } : plan;
  });
  return didRun;
}
