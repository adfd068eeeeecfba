/** The result of a point lookup in one memtable or SSTable. */

/** Lookup outcomes. `needsDisk` means a cache miss: the caller must retry asynchronously. */
export const absent = 0;
export const present = 1;
export const needsDisk = 2;

/** The `length` bytes that start at `bytes[at]`. */
export interface ByteRange {
  readonly bytes: Uint8Array;
  readonly at: number;
  readonly length: number;
}

/**
 * Output parameter of a lookup, reused to avoid allocation. The value is the `length` bytes
 * starting at `bytes[at]`. Copy the value before the next lookup, which may overwrite the buffer.
 */
export interface LookupResult {
  bytes: Uint8Array;
  at: number;
  length: number;
  /** `kindValue`, `kindExpiring` or `kindTombstone`. */
  kind: number;
  /** Expiry time in Unix milliseconds, or 0 for none. */
  expiry: number;
  /** The entry's sequence number, or 0 if the entry is older than every live snapshot. */
  sequence: number;
}

const emptyBytes = new Uint8Array(0);

export function newLookupResult(): LookupResult {
  return { bytes: emptyBytes, at: 0, length: 0, kind: 0, expiry: 0, sequence: 0 };
}
