/**
 * Runs alternating reads and writes at a fixed rate during a fault. Records the latency of every
 * request, so that any time window can be analysed afterwards.
 */

import { keyAt, Permutation, ValuePool } from "../../lib/keys.ts";
import type { Percentiles } from "../../lib/latency.ts";
import type { BenchMetric } from "../../lib/scenario.ts";
import { everwriteName } from "../../report/table.ts";
import { openLoop } from "../load-generator.ts";
import { connectEverwrite, type EverwriteClient } from "../stores/everwrite.ts";

export interface FaultDataset {
  /** Number of keys in the data set. */
  readonly n: number;
  readonly valueBytes: number;
}

export interface FaultOptions extends FaultDataset {
  readonly directory: string;
  /** Requests per second. */
  readonly rate: number;
  /** Duration of each fixed-length measurement window. */
  readonly seconds: number;
}

export interface WindowStats {
  readonly requestCount: number;
  readonly failureCount: number;
  readonly latency: Percentiles;
}

/** Milliseconds since the load began. */
type Clock = () => number;

export interface LoadRecording {
  readonly errorMessages: readonly string[];
  /** Summarizes the requests scheduled in [fromMs, toMs). */
  statsBetween(fromMs: number, toMs: number): WindowStats;
}

export interface RequestSample {
  /** Scheduled start of the request, in milliseconds since the load began. */
  readonly dueMs: number;
  readonly latencyMs: number;
  readonly succeeded: boolean;
}

/** Goal for p99.9 latency during a join, a leave or a node failure. */
export const p999MsMax = 300;
const preloadConcurrency = 64;
const warmUpMs = 2_000;

export async function connectForDataset(
  endpoints: readonly string[],
  { n }: Pick<FaultDataset, "n">,
  routing: "aware" | "any" = "aware",
): Promise<EverwriteClient> {
  const keys = Array.from({ length: n }, (_, i) => keyAt(i).toString());
  return connectEverwrite({ endpoints, keys }, routing);
}

/** Writes every key once. */
export async function loadDataset(
  client: EverwriteClient,
  { n, valueBytes }: FaultDataset,
): Promise<void> {
  const values = new ValuePool(valueBytes);
  let next = 0;
  const runCaller = async (): Promise<void> => {
    while (next < n) {
      const index = next++;
      await client.write({ index }, values.valueAt(index));
    }
  };
  await Promise.all(Array.from({ length: preloadConcurrency }, runCaller));
}

/** Warms up, then keeps the load running until `scenario` completes. */
export async function recordLoad(
  client: EverwriteClient,
  { n, valueBytes, rate }: FaultOptions,
  scenario: (clock: Clock) => Promise<void>,
): Promise<LoadRecording> {
  const values = new ValuePool(valueBytes);
  const shuffle = new Permutation(n, 5);
  const requests: RequestSample[] = [];
  let isDone = false;
  let failure: unknown;
  const startedAt = performance.now();
  const clock = (): number => performance.now() - startedAt;
  const scenarioDone = sleep(warmUpMs)
    .then(() => scenario(clock))
    .catch((error: unknown) => {
      failure = error;
    })
    .finally(() => {
      isDone = true;
    });
  const { errorMessages } = await openLoop({
    rate,
    shouldContinue: () => !isDone,
    operate: (i) => {
      const index = shuffle.at(i % n);
      return i % 2 === 0
        ? client.write({ index }, values.valueAt(index, i))
        : client.read({ index }, 2);
    },
    onResult: () => undefined,
    onRequestEnd: (dueMs, latencyMs, succeeded) => requests.push({ dueMs, latencyMs, succeeded }),
  });
  await scenarioDone;
  if (failure !== undefined) throw failure;
  return {
    errorMessages,
    statsBetween: (fromMs, toMs) =>
      summarizeWindow(requests.filter(({ dueMs }) => dueMs >= fromMs && dueMs < toMs)),
  };
}

export function metric(name: string, unit: string, value: number): BenchMetric {
  return { engine: everwriteName, name, unit, value };
}

export function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

export function summarizeWindow(requests: readonly RequestSample[]): WindowStats {
  const latencies = requests.map(({ latencyMs }) => latencyMs).sort((a, b) => a - b);
  const at = (share: number): number =>
    latencies[Math.max(0, Math.ceil(share * latencies.length) - 1)] ?? Number.NaN;
  return {
    requestCount: requests.length,
    failureCount: requests.filter(({ succeeded }) => !succeeded).length,
    latency: {
      p50Ms: at(0.5),
      p99Ms: at(0.99),
      p999Ms: at(0.999),
      maxMs: at(1),
      samples: latencies.length,
    },
  };
}
