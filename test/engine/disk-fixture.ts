/** Helpers for disk tests. File contents are strings, so failed assertions are readable. */
import { expect } from "vitest";
import type { DiskFile } from "../../native-free-engine/env/disk.ts";
import type { MemoryDisk } from "../support/memory-disk/disk.ts";

export function bytes(content: string): Uint8Array {
  return new TextEncoder().encode(content);
}

export function bytesToText(content: Uint8Array): string {
  return new TextDecoder().decode(content);
}

export function readFileText(disk: MemoryDisk, path: string): string {
  return bytesToText(disk.bytesOf(path));
}

export function append(file: DiskFile, content: string): void {
  file.writeSync(bytes(content), 0, content.length, file.bytesSync());
}

/** Creates an empty file and syncs its directory entry. */
export function createDurableFile(disk: MemoryDisk, path: string): DiskFile {
  const file = disk.openSync(path, "create");
  disk.syncDirectorySync(path.slice(0, path.lastIndexOf("/")));
  return file;
}

export function errorWithCode(code: string): unknown {
  return expect.objectContaining({ code });
}

/** Returns a mulberry32 generator of numbers in [0, 1). */
export function seededFloats(seed: number): () => number {
  let state = seed;
  return () => {
    state = (state + 0x6d2b79f5) | 0;
    let mixed = Math.imul(state ^ (state >>> 15), 1 | state);
    mixed = (mixed + Math.imul(mixed ^ (mixed >>> 7), 61 | mixed)) ^ mixed;
    return ((mixed ^ (mixed >>> 14)) >>> 0) / 4294967296;
  };
}
