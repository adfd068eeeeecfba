/**
 * Samples of the entries in a table or memtable. Entries are chosen by byte position, so each
 * sample represents the same number of bytes however much the value sizes vary.
 */

/** With 64 samples, the standard error of an estimated fraction is at most 1/16. */
export const sampleCount = 64;

export interface EntrySample {
  readonly key: Uint8Array;
  readonly kind: number;
  readonly sequence: number;
  readonly expiry: number;
  /** Sequence number of a newer version of the key in the same table, if there is one. */
  readonly newerSequence?: number | undefined;
}

/**
 * Returns one position in each of `sampleCount` equal parts of [0, bytes), in ascending order. The
 * offset within a part is irregular, to avoid aliasing with patterns such as every second key.
 */
export function samplePositions(bytes: number): number[] {
  return Array.from({ length: sampleCount }, (_, part) => {
    const offset = ((part + 1) ** 2 * Math.SQRT2) % 1;
    return Math.floor(((part + offset) * bytes) / sampleCount);
  });
}
