/** A table's entry in the manifest. */

export interface TableInfo {
  /** File number. Tables, WAL files and manifests share one counter. */
  readonly number: number;
  readonly bytes: number;
  /** Uncompressed size of the blocks. Present only if it exceeds `bytes`. */
  readonly rawBytes?: number;
  /** First and last key in the table. */
  readonly smallest: Uint8Array;
  readonly largest: Uint8Array;
  readonly entries: number;
  readonly tombstones: number;
  /** Range of the sequence numbers that the entries had when they were first written. */
  readonly minSequence: number;
  readonly maxSequence: number;
  /** Earliest expiry among the entries, 0 when none expires. */
  readonly firstExpiry: number;
}
