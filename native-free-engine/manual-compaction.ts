/** Runs `compact()`: flushes, moves a key range down the levels, and frees its blob garbage. */

import { formatVersionMax } from "./base/format-version.ts";
import { levelCount } from "./base/limits.ts";
import type { BlobFileUsage } from "./blob/usage.ts";
import { collectBlobFiles } from "./compaction/blob-collector.ts";
import { blobFilesWithGarbage } from "./compaction/blob-relocation.ts";
import { isBlobFileOutdated, isTableOutdated } from "./compaction/outdated-files.ts";
import { RangeCompaction } from "./compaction/range-compaction.ts";
import { type EngineComponents, flushMemtables } from "./components.ts";
import { discardTime } from "./env/clock.ts";
import { isDiskFullError } from "./env/disk-space.ts";
import { retryWhileBusy } from "./env/retries.ts";
import {
  estimateUncompressedBytes,
  type KeyBounds,
  liveBlobFiles,
  overlaps,
} from "./manifest/version.ts";
import { codecForLevel } from "./options.ts";

export class ManualCompaction {
  readonly #components: EngineComponents;
  readonly #bounds: KeyBounds;
  readonly #isFull: boolean;
  /** Throws once the engine is closing. A full compaction can take minutes. */
  readonly #checkOpen: () => void;

  constructor(components: EngineComponents, bounds: KeyBounds, checkOpen: () => void) {
    this.#components = components;
    this.#bounds = bounds;
    this.#isFull = bounds.smallest === undefined && bounds.largest === undefined;
    this.#checkOpen = checkOpen;
  }

  async run(): Promise<void> {
    const { jobs, versions, errors, tree, settings } = this.#components;
    const garbageFiles = await jobs.findDroppedBlobs(this.#bounds, async () => {
      await this.#flush();
      await jobs.withBorrowedReserve(() => this.#compactTables());
    });
    const files = blobFilesWithGarbage(tree.tableSet.version, 0);
    const isWanted = ({ number }: BlobFileUsage) => this.#isFull || garbageFiles.has(number);
    await this.#collect(files.filter(isWanted));
    if (this.#isFull) await this.#collect(await this.#findOutdatedBlobFiles());
    // An older release refuses a manifest if any of its edits has a newer format.
    if (this.#isFull && settings.formatVersion < formatVersionMax) await versions.rollManifest();
    await this.#components.removalRetries?.retry();
    if (errors.failure !== undefined) throw errors.failure;
    const { version } = tree.tableSet;
    const damage = jobs.skippedBlobFiles.errorIn(version, isWanted);
    if (damage !== undefined) throw damage;
  }

  /** On a disk that is too full for a flush, first frees the garbage that is already known. */
  async #flush(): Promise<void> {
    const components = this.#components;
    try {
      await flushMemtables(components);
    } catch (error) {
      const files = blobFilesWithGarbage(components.tree.tableSet.version, 0);
      const canFreeSpace = files.length > 0 && !components.diskSpace.isRecoveryPending;
      if (!isDiskFullError(error) || !canFreeSpace) throw error;
      await this.#collect(files);
      await flushMemtables(components);
    }
  }

  async #compactTables(): Promise<void> {
    const { scheduler, tree, snapshots, clock, settings, allocateFileNumber } = this.#components;
    const compaction = new RangeCompaction({
      bounds: this.#bounds,
      limits: settings.tuning.limits,
      fileNumberEnd: allocateFileNumber(),
      sequenceEnd: tree.activeSegment.memtable.firstSequence,
      hasShadowedVersions: ({ number }) =>
        snapshots.count === 0 && tree.tableSet.handle(number)?.hasShadowedVersions === true,
      isOutdated: (table, level) => this.#isFull && isTableOutdated(table, level, settings),
    });
    await this.#preloadTableProperties();
    await scheduler.runManualCompaction((version) => {
      this.#checkOpen();
      return compaction.next(version, discardTime(clock));
    });
  }

  async #collect(files: readonly BlobFileUsage[]): Promise<void> {
    if (files.length === 0) return;
    const { reclaimer, scheduler } = this.#components;
    await collectBlobFiles(
      this.#components,
      files,
      () => reclaimer.isActive,
      (next) => scheduler.runManualCompaction(next),
    );
    this.#checkOpen();
  }

  /** In format 1, every blob file is outdated. */
  async #findOutdatedBlobFiles(): Promise<readonly BlobFileUsage[]> {
    const { tree, settings, tableCache, clock } = this.#components;
    const set = tree.tableSet.retain();
    try {
      const files = liveBlobFiles(set.version);
      if (settings.formatVersion === 1) return files;
      const codec = codecForLevel(settings, levelCount - 1, estimateUncompressedBytes(set.version));
      const outdated: BlobFileUsage[] = [];
      for (const file of files) {
        this.#checkOpen();
        const isOutdated = () => isBlobFileOutdated(tableCache.blobs, file, settings, codec);
        if (await retryWhileBusy(clock, isOutdated)) outdated.push(file);
      }
      return outdated;
    } finally {
      set.release();
    }
  }

  /** Loads table properties in advance, so that the compaction picker does not block on I/O. */
  async #preloadTableProperties(): Promise<void> {
    const set = this.#components.tree.tableSet.retain();
    try {
      for (const handle of set.handles) {
        this.#checkOpen();
        if (overlaps(handle.info, this.#bounds))
          await retryWhileBusy(this.#components.clock, () => handle.loadHasShadowedVersions());
      }
    } finally {
      set.release();
    }
  }
}
