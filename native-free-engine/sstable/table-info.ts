/** What the manifest knows of a table. */

export interface TableMeta {
  /** Names the file; from the one counter that numbers all files of a database. */
  readonly number: number;
  readonly bytes: number;
  /** What its blocks hold, where compression makes that more than `bytes`. */
  readonly rawBytes?: number;
  /** First and last key in the table. */
  readonly smallest: Uint8Array;
  readonly largest: Uint8Array;
  readonly entries: number;
  readonly tombstones: number;
  /** Lowest and highest sequence of the entries when they were written. */
  readonly minSequence: number;
  readonly maxSequence: number;
  /** Earliest expiry among the entries, 0 when none expires. */
  readonly firstExpiry: number;
}
