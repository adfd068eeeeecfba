/** Finds the memory that the process may use, which determines the default buffer sizes. */
import { totalmem } from "node:os";

/** Buffers have their full size from this much memory. */
const fullSizeMemoryBytes = 1 << 30;
const bufferScaleMin = 1 / 8;

/** Limits how the block cache fills. */
export interface CachePolicy {
  /** Prefetching and preloading stop once the cache holds this much. Default: its size limit. */
  readonly prefetchBytesMax?: number;
  /** Called before each further chunk is allocated. If false, the cache evicts instead. */
  readonly mayGrow?: (usedBytes: number) => boolean;
}

/** Returns the container's memory limit, or else the machine's memory. */
export function availableMemoryBytes(): number {
  return Math.min(process.constrainedMemory?.() || Number.POSITIVE_INFINITY, totalmem());
}

/** Returns the factor for buffer sizes: 1, 1/2, 1/4 or 1/8. */
export function bufferScale(memoryBytes: number): number {
  const scale = 2 ** Math.floor(Math.log2(memoryBytes / fullSizeMemoryBytes));
  return Math.max(bufferScaleMin, Math.min(1, scale));
}
