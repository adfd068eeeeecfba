/** The size of a store. */
import type { EngineStats } from "../../../native-free-engine/index.ts";

/** Returns the bytes in SSTables, live blobs and the memtable, including hints for other nodes. */
export function storeBytesOf(stats: EngineStats): number {
  const { levels, blobBytes, blobGarbageBytes, memtableBytes } = stats;
  const liveBlobBytes = blobBytes - blobGarbageBytes;
  return levels.reduce((sum, level) => sum + level.bytes, liveBlobBytes + memtableBytes);
}
