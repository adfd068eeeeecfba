/**
 * The measurement loop. Runs `callers` concurrent loops, each of which awaits an operation and then
 * starts the next. `runOperationsSync` is the equivalent for synchronous operations.
 */
import { LatencyHistogram } from "../lib/latency.ts";

export interface OperationLoopOptions {
  /** Maximum number of operations. */
  readonly operations: number;
  /** Time limit for starting new operations. */
  readonly secondsMax: number;
  /** Number of concurrent request loops. */
  readonly callers: number;
  /** Latency is recorded for one in every `sampleEvery` operations. */
  readonly sampleEvery: number;
  readonly operate: (i: number) => unknown;
  /** Receives each result. A callback avoids wrapping every operation in another promise. */
  readonly onResult?: (answer: unknown, i: number) => void;
}

export interface OperationLoopResult {
  readonly operations: number;
  readonly endedAt: number;
  readonly latencies: LatencyHistogram;
}

const operationsPerDeadlineCheck = 64;

function ignore(): void {}

export async function runOperations(request: OperationLoopOptions): Promise<OperationLoopResult> {
  const { callers, sampleEvery, operate, onResult = ignore } = request;
  const latencies = new LatencyHistogram();
  const deadline = performance.now() + request.secondsMax * 1000;
  let limit = request.operations;
  let next = 0;
  const runCaller = async (): Promise<void> => {
    while (next < limit) {
      const i = next++;
      if (i % operationsPerDeadlineCheck === 0 && performance.now() > deadline) limit = next;
      if (i % sampleEvery === 0) {
        const startedAt = performance.now();
        const answer = await operate(i);
        latencies.record(performance.now() - startedAt);
        onResult(answer, i);
      } else {
        onResult(await operate(i), i);
      }
    }
  };
  const inFlight: Promise<void>[] = [];
  for (let caller = 0; caller < callers; caller++) inFlight.push(runCaller());
  await Promise.all(inFlight);
  return { operations: next, endedAt: performance.now(), latencies };
}

export function runOperationsSync(
  request: Omit<OperationLoopOptions, "callers">,
): OperationLoopResult {
  const { operations, sampleEvery, operate, onResult = ignore } = request;
  const latencies = new LatencyHistogram();
  const deadline = performance.now() + request.secondsMax * 1000;
  let i = 0;
  for (; i < operations; i++) {
    if (i % operationsPerDeadlineCheck === 0 && performance.now() > deadline) break;
    if (i % sampleEvery === 0) {
      const startedAt = performance.now();
      const answer = operate(i);
      latencies.record(performance.now() - startedAt);
      onResult(answer, i);
    } else {
      onResult(operate(i), i);
    }
  }
  return { operations: i, endedAt: performance.now(), latencies };
}
