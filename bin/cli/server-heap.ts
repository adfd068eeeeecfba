/** Tunes V8's garbage collector for a process that only serves requests. */
import { getHeapStatistics, setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { availableMemoryBytes } from "../../native-free-engine/base/memory.ts";

/** With less memory, the heap keeps V8's slower growth and its memory reducer. */
const largeMemoryBytes = 2 * 2 ** 30;
const idleCheckMs = 5_000;
/** Below this share of a core, the process serves few requests and runs no compaction. */
const idleCpuFractionMax = 0.08;
const growthBytesMin = 48 << 20;
/** V8's memory reducer runs after 100 s without a major collection. */
const markingIntervalMs = 80_000;
/** V8 starts incremental marking when the size of all buffers has grown by 64 MiB. */
const markingTriggerBytes = 80 << 20;

interface HeapProbe {
  /** CPU time of all threads. */
  cpuMs(): number;
  /** Size of the heap and of the buffers that it refers to. */
  heldBytes(): number;
  collect(): void;
  startMarking?(): void;
}

export function tuneServerHeap(): void {
  if ("bun" in process.versions || "deno" in process.versions) return;
  // During a burst of requests, V8 can conclude that request objects are long-lived, and allocate
  // them in the old generation from then on ("pretenuring"). Finished requests then keep their data
  // alive, which made each minor collection take 11 ms instead of 3 ms after a bulk load.
  setFlagsFromString("--no-allocation-site-pretenuring");
  const isLarge = availableMemoryBytes() >= largeMemoryBytes;
  // A node's live heap is small, so by default a bulk load starts a major collection every few
  // thousand keys.
  if (isLarge) setFlagsFromString("--heap-growing-percent=300");
  const heap = isLarge ? { ...processHeap, startMarking } : processHeap;
  setInterval(createCollector(heap), idleCheckMs).unref();
}

/**
 * Returns a function to call every `idleCheckMs`. After a load, V8 may run no major collection for
 * minutes, and the garbage includes flushed memtables.
 *
 * Under moderate load, V8's memory reducer frees the hidden classes of request objects, which
 * deoptimizes the request path. A running process cannot turn the reducer off, but an ordinary major
 * collection postpones it and keeps those classes.
 */
export function createCollector(heap: HeapProbe): () => void {
  const { cpuMs, heldBytes, collect } = heap;
  let lastCpuMs = cpuMs();
  let settledBytes = heldBytes();
  let sinceMarkingMs = 0;
  return () => {
    const isIdle = cpuMs() - lastCpuMs < idleCpuFractionMax * idleCheckMs;
    if (isIdle && heldBytes() > settledBytes + growthBytesMin) {
      collect();
      // Buffers are freed in the background, so the next check sets the new level.
      settledBytes = Number.POSITIVE_INFINITY;
    } else settledBytes = Math.min(settledBytes, heldBytes());
    sinceMarkingMs += idleCheckMs;
    if (!isIdle && sinceMarkingMs >= markingIntervalMs) {
      sinceMarkingMs = 0;
      heap.startMarking?.();
    }
    lastCpuMs = cpuMs();
  };
}

/** Starts an incremental major collection. `gc()` would block the event loop for all of it. */
export function startMarking(): void {
  try {
    // The buffer is never written, so it does not become resident.
    Buffer.allocUnsafeSlow(markingTriggerBytes);
  } catch {
    // The OS refused the memory, so let the reducer run.
  }
}

const processHeap: HeapProbe = {
  cpuMs() {
    const { user, system } = process.cpuUsage();
    return (user + system) / 1000;
  },
  heldBytes() {
    const { total_heap_size: heapBytes, external_memory: bufferBytes } = getHeapStatistics();
    return heapBytes + bufferBytes;
  },
  collect() {
    // The flag adds `gc` to new contexts. Switch it off, so that worker threads do not get it.
    setFlagsFromString("--expose-gc");
    const gc: () => void = runInNewContext("gc");
    setFlagsFromString("--no-expose-gc");
    gc();
  },
};
