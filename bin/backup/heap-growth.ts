/**
 * Keeps kvctl's heap small while it streams data. Little of the heap is live, but by default V8
 * enlarges it the longer a process allocates, so a large backup would use more memory.
 */
import { setFlagsFromString } from "node:v8";

/** Runs `action` with slower heap growth, then restores V8's defaults. */
export async function withSmallHeap<T>(action: () => Promise<T>): Promise<T> {
  if ("bun" in process.versions || "deno" in process.versions) return action();
  setFlagsFromString("--semi-space-growth-factor=1 --heap-growing-percent=20");
  try {
    return await action();
  } finally {
    setFlagsFromString("--semi-space-growth-factor=2 --heap-growing-percent=0");
  }
}
