/**
 * Limits kvctl's heap while it streams data. Little of the heap is live, but by default V8 enlarges
 * it the longer a process allocates, so a large backup would use more memory.
 */
import { setFlagsFromString } from "node:v8";

const growthFlags = {
  small: "--semi-space-growth-factor=1 --heap-growing-percent=20",
  // For a command with many requests in flight. A small young generation would copy and promote
  // each of them, so this limits only the old generation.
  moderate: "--heap-growing-percent=100",
};

/** Runs `action` with slower heap growth, then restores V8's defaults. */
export async function withHeapGrowth<T>(
  growth: keyof typeof growthFlags,
  action: () => Promise<T>,
): Promise<T> {
  if ("bun" in process.versions || "deno" in process.versions) return action();
  setFlagsFromString(growthFlags[growth]);
  try {
    return await action();
  } finally {
    setFlagsFromString("--semi-space-growth-factor=2 --heap-growing-percent=0");
  }
}
