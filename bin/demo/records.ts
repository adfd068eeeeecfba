/**
 * Records for the crash demo. The key and value are derived from the record number, so another
 * process can verify them.
 */

export function recordKey(n: number): string {
  return `visit/${String(n).padStart(9, "0")}`;
}

/** Returns 100 to 355 pseudorandom bytes, seeded by `n`. */
export function recordValue(n: number): Uint8Array {
  const bytes = new Uint8Array(100 + (Math.imul(n, 2654435761) >>> 24));
  let state = n + 1;
  for (let i = 0; i < bytes.length; i++) {
    state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
    bytes[i] = state >>> 24;
  }
  return bytes;
}
