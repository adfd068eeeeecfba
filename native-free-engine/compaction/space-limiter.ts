/**
 * Limits compaction on a nearly full disk. A compaction deletes its inputs only after writing all
 * outputs, so it may need as much free space as its input size. With less space, the compaction
 * runs as small subcompactions, and is cancelled if the next subcompaction may not fit.
 */
import { type DiskSpaceMonitor, formatMebibytes } from "../env/disk-space.ts";
import { EngineError } from "../errors.ts";
import type { Version } from "../manifest/version.ts";

/** Maximum number of subcompactions on a nearly full disk. Each one reopens the input tables. */
const lowSpaceSubcompactionsMax = 256;

export interface CompactionDiskBudget {
  readonly subcompactionBytesMax: number;
  /** Throws DISK_FULL if the next subcompaction (1/`count` of the input) may not fit on disk. */
  readonly checkFreeSpace: (count: number) => Promise<void>;
}

export class CompactionSpaceLimiter {
  readonly #diskSpace: DiskSpaceMonitor;
  /**
   * The table set (version) at the last compaction attempt on a nearly full disk. Automatic
   * compaction is not retried until the tables change, because it would run out of space again.
   */
  #lastAttemptVersion: Version | undefined;

  constructor(space: DiskSpaceMonitor) {
    this.#diskSpace = space;
  }

  /**
   * Returns the disk budget for compacting `bytes` of tables, or throws DISK_FULL. On a nearly full
   * disk, automatic compaction gets one attempt per `version`. Manual compaction can always retry.
   */
  async budgetFor(
    bytes: number,
    version: Version,
    isManual: boolean,
  ): Promise<CompactionDiskBudget> {
    const freeBytes = await this.#diskSpace.compactionBytesAvailable(isManual);
    const checkFreeSpace = async (count: number): Promise<void> => {
      const left = await this.#diskSpace.compactionBytesAvailable(isManual);
      if (left < bytes / count) throw compactionSpaceError(bytes, left);
    };
    if (bytes <= freeBytes)
      return { subcompactionBytesMax: Number.POSITIVE_INFINITY, checkFreeSpace };
    // Give each subcompaction half of the free space, because two may run concurrently.
    const subcompactionBytesMax = freeBytes / 2;
    const wasTried = !isManual && version === this.#lastAttemptVersion;
    if (wasTried || bytes > lowSpaceSubcompactionsMax * subcompactionBytesMax)
      throw compactionSpaceError(bytes, freeBytes);
    this.#lastAttemptVersion = version;
    return { subcompactionBytesMax, checkFreeSpace };
  }
}

export function compactionSpaceError(bytes: number, freeBytes: number): EngineError {
  const left = formatMebibytes(Math.max(0, freeBytes));
  const problem = `cannot compact ${formatMebibytes(bytes)}: only ${left} is free`;
  return new EngineError("DISK_FULL", `${problem}, excluding reserved space; free some disk space`);
}
