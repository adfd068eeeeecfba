/** Allocates the shared memory of a memtable so that it returns to the system when it is freed. */

/**
 * glibc always maps a block of this size separately, and unmaps it when it is freed. Freeing a smaller
 * mapped block raises M_MMAP_THRESHOLD to its size. Later memtables and cache chunks would then come
 * from the heap, and every thread's heap would keep twice that size unused. See mallopt(3).
 */
const alwaysMappedBytes = 32 << 20;
/** Other buffers raise the threshold this far anyway. */
const unpaddedBytesMax = 4 << 20;

/** The padding is never touched, so it takes only address space. Windows would commit it. */
export function allocateArena(bytes: number): Uint8Array {
  const isPadded = bytes > unpaddedBytesMax && process.platform === "linux";
  const buffer = new SharedArrayBuffer(isPadded ? Math.max(bytes, alwaysMappedBytes) : bytes);
  return new Uint8Array(buffer, 0, bytes);
}
