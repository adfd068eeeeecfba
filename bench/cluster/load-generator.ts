/**
 * Load generators. The closed loop measures throughput: each caller sends its next request when the
 * previous one completes. The open loop measures latency: it sends requests at a fixed rate and
 * times each from its scheduled start, which avoids coordinated omission.
 */

import { messageOf } from "../../src/errors.ts";
import type { Percentiles } from "../lib/latency.ts";
import { LatencyHistogram } from "../lib/latency.ts";

export interface LoadResult {
  readonly operations: number;
  readonly seconds: number;
  readonly latency: Percentiles;
  readonly failures: number;
  /** The first few distinct error messages. */
  readonly errorMessages: readonly string[];
}

export interface ClosedLoopOptions {
  /** Number of concurrent request loops. */
  readonly callers: number;
  readonly seconds: number;
  readonly operate: (caller: number) => unknown;
  /** Validates the result of `operate`. Throwing counts the request as failed. */
  readonly onResult?: (answer: unknown) => void;
}

export interface OpenLoopOptions {
  /** Requests per second. */
  readonly rate: number;
  /** Called on each timer tick. The load stops when this returns false. */
  readonly shouldContinue: (elapsedMs: number) => boolean;
  readonly operate: (i: number) => unknown;
}

/** The keys in one call of a batch workload or a load, and the number of such calls in flight. */
export const keysPerBatch = 100;
export const batchCallers = 8;

/** The run aborts after this many failed requests. */
const failuresMax = 10_000;
const errorMessagesMax = 4;
/** Interval at which the open loop sends requests. 1 ms is the resolution of Node's timers. */
const tickMs = 1;
/** The run aborts when more requests than this are in flight. */
const pendingRequestsMax = 8_192;

export async function closedLoop(load: ClosedLoopOptions): Promise<LoadResult> {
  const { callers, seconds, operate, onResult } = load;
  const histogram = new LatencyHistogram();
  const failures = new FailureCounter();
  let operations = 0;
  const startedAt = performance.now();
  const deadline = startedAt + seconds * 1000;
  const runCaller = async (caller: number): Promise<void> => {
    let since = performance.now();
    while (since < deadline) {
      try {
        const answer = await operate(caller);
        onResult?.(answer);
        operations += 1;
      } catch (error) {
        failures.add(error);
      }
      const now = performance.now();
      histogram.record(now - since);
      since = now;
    }
  };
  await Promise.all(Array.from({ length: callers }, (_, caller) => runCaller(caller)));
  const elapsedSeconds = (performance.now() - startedAt) / 1000;
  return {
    operations,
    seconds: elapsedSeconds,
    latency: histogram.percentiles(),
    failures: failures.count,
    errorMessages: failures.errorMessages,
  };
}

/** Runs a closed loop, and throws if any request fails. */
export async function checkedLoop(load: ClosedLoopOptions): Promise<LoadResult> {
  return checkLoad(await closedLoop(load));
}

export function checkLoad(result: LoadResult): LoadResult {
  if (result.failures === 0) return result;
  throw new Error(`${result.failures} requests failed: ${result.errorMessages.join("; ")}`);
}

export async function openLoop(load: OpenLoopOptions): Promise<LoadResult> {
  const { rate, shouldContinue, operate } = load;
  const histogram = new LatencyHistogram();
  const failures = new FailureCounter();
  let operations = 0;
  let pending = 0;
  let sent = 0;
  const startedAt = performance.now();
  const sendRequest = async (dueMs: number): Promise<void> => {
    pending += 1;
    try {
      await operate(sent++);
      operations += 1;
    } catch (error) {
      failures.add(error);
    }
    pending -= 1;
    histogram.record(performance.now() - startedAt - dueMs);
  };
  let tick = 0;
  for (;;) {
    const elapsedMs = performance.now() - startedAt;
    if (!shouldContinue(elapsedMs)) break;
    for (; tick * tickMs <= elapsedMs; tick++) {
      const due = Math.floor(((tick + 1) * tickMs * rate) / 1000);
      if (pending > pendingRequestsMax)
        throw new Error(`the store cannot keep up with ${rate} requests/s; lower --rate`);
      // Do not await: `sendRequest` records its own errors, and `pending` counts open requests.
      while (sent < due) void sendRequest(tick * tickMs);
    }
    await new Promise((resolve) => setTimeout(resolve, tickMs));
  }
  while (pending > 0) await new Promise((resolve) => setTimeout(resolve, tickMs));
  const seconds = (performance.now() - startedAt) / 1000;
  return {
    operations,
    seconds,
    latency: histogram.percentiles(),
    failures: failures.count,
    errorMessages: failures.errorMessages,
  };
}

class FailureCounter {
  readonly #errorMessages = new Set<string>();
  count = 0;

  get errorMessages(): readonly string[] {
    return [...this.#errorMessages];
  }

  add(error: unknown): void {
    this.count += 1;
    const text = messageOf(error);
    if (this.#errorMessages.size < errorMessagesMax) this.#errorMessages.add(text);
    if (this.count > failuresMax)
      throw new Error(`more than ${failuresMax} requests failed; last error: ${text}`);
  }
}
