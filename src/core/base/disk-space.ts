/** The free space on a node's disk, as its store reports it. */

export interface DiskSpace {
  readonly freeBytes: number;
  /**
   * The free bytes that transfers may use: those above the level at which a full node accepts writes
   * again. Negative below that level.
   */
  readonly spareBytes: number;
  /** True if little or no spare space is left. The node then drops moved partitions early. */
  readonly isLow: boolean;
}
