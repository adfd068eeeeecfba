/**
 * Starts the reads of a `getMany`. A node in this thread answers them directly for 1 ms per event-loop
 * turn, so the later keys wait for later turns. That takes a quarter of the CPU time of requests. To keep
 * the call order, the waiting reads all start before the client queues its next write.
 */
import { AsyncResource } from "node:async_hooks";
import type { ClientDeps } from "../client-deps.ts";

/** The keys of further calls are queued at once, where they count towards the queue's memory limit. */
const postponedCallsMax = 64;

/** Calls `start` for each index in order, and resolves with its results. Stops if `start` throws. */
export async function startReads<T>(
  { queue, directReader }: ClientDeps,
  count: number,
  start: (index: number) => T | Promise<T>,
): Promise<(T | Promise<T>)[]> {
  const reads: (T | Promise<T>)[] = [];
  const reader = queue.postponedReads.size < postponedCallsMax ? directReader?.() : undefined;
  let end = count;
  const tryStart = (index: number): T | Promise<T> => {
    try {
      return start(index);
    } catch (error) {
      end = index;
      return Promise.reject(error);
    }
  };
  const startWhile = (mayStart: () => boolean): void => {
    while (reads.length < end && mayStart()) {
      const read = tryStart(reads.length);
      reads.push(read);
      // A read may fail before the caller has them all.
      if (reader !== undefined && read instanceof Promise) read.catch(ignore);
    }
  };
  const hasTimeLeft = (): boolean => reader?.hasTimeLeft ?? true;
  startWhile(hasTimeLeft);
  if (reader === undefined || reads.length >= end) return reads;
  // The queue takes the enclosing `modify` or `update` function from the async context.
  const startAll = AsyncResource.bind(() => startWhile(() => true));
  queue.postponedReads.add(startAll);
  while (reads.length < end) {
    await reader.waitForTime();
    startWhile(hasTimeLeft);
  }
  queue.postponedReads.delete(startAll);
  return reads;
}

function ignore(): void {}
