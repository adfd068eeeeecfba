/** Tunes V8's garbage collector for a process that only serves requests. */
import { setFlagsFromString } from "node:v8";
import { availableMemoryBytes } from "../../native-free-engine/base/memory.ts";

/** With less memory, the heap keeps V8's slower growth. */
const largeMemoryBytes = 2 * 2 ** 30;

export function tuneServerHeap(): void {
  if ("bun" in process.versions || "deno" in process.versions) return;
  // During a burst of requests, V8 can conclude that request objects are long-lived, and allocate
  // them in the old generation from then on ("pretenuring"). Finished requests then keep their data
  // alive, which made each minor collection take 11 ms instead of 3 ms after a bulk load.
  setFlagsFromString("--no-allocation-site-pretenuring");
  // A node's live heap is small, so by default a bulk load starts a major collection every few
  // thousand keys.
  if (availableMemoryBytes() >= largeMemoryBytes) setFlagsFromString("--heap-growing-percent=300");
}
