/**
 * Load generators. The closed loop measures throughput: each caller sends its next request when the
 * previous one completes. The open loop measures latency: it sends requests at a fixed rate and
 * times each from its scheduled start, which avoids coordinated omission.
 */
import { createHistogram, type RecordableHistogram } from "node:perf_hooks";
import type { Percentiles } from "../lib/latency.ts";

export interface Driven {
  readonly operations: number;
  readonly seconds: number;
  readonly latency: Percentiles;
  readonly failures: number;
  /** The first few distinct error messages. */
  readonly said: readonly string[];
}

export interface ClosedLoad {
  readonly callers: number;
  readonly seconds: number;
  readonly operate: (caller: number) => unknown;
  /** Throws if the result is wrong. */
  readonly answered: (answer: unknown) => void;
}

export interface OpenLoad {
  /** Requests per second. */
  readonly rate: number;
  /** Called on each timer tick. The load stops when this returns false. */
  readonly goesOn: (elapsedMs: number) => boolean;
  readonly operate: (i: number) => unknown;
  readonly answered: (answer: unknown) => void;
  /** Called after each request with its scheduled start, its latency and its outcome. */
  readonly onEnd?: (dueMs: number, tookMs: number, isAnswered: boolean) => void;
}

/** The run aborts after this many failed requests. */
const failuresMax = 10_000;
const saidMax = 4;
/** Scheduling granularity. Timers fire in whole milliseconds. */
const grainMs = 1;
/** The run aborts when more requests than this are in flight. */
const pendingMax = 8_192;

export async function closedLoop(load: ClosedLoad): Promise<Driven> {
  const { callers, seconds, operate, answered } = load;
  const histogram = new Histogram();
  const failures = new Failures();
  let operations = 0;
  const began = performance.now();
  const until = began + seconds * 1000;
  const call = async (caller: number): Promise<void> => {
    let since = performance.now();
    while (since < until) {
      try {
        answered(await operate(caller));
        operations += 1;
      } catch (error) {
        failures.add(error);
      }
      const now = performance.now();
      histogram.record(now - since);
      since = now;
    }
  };
  await Promise.all(Array.from({ length: callers }, (_, caller) => call(caller)));
  const tookSeconds = (performance.now() - began) / 1000;
  return {
    operations,
    seconds: tookSeconds,
    latency: histogram.percentiles(),
    failures: failures.count,
    said: failures.said,
  };
}

export async function openLoop(load: OpenLoad): Promise<Driven> {
  const { rate, goesOn, operate, answered, onEnd } = load;
  const histogram = new Histogram();
  const failures = new Failures();
  let operations = 0;
  let pending = 0;
  let asked = 0;
  const began = performance.now();
  const ask = async (dueMs: number): Promise<void> => {
    pending += 1;
    let isAnswered = false;
    try {
      answered(await operate(asked++));
      operations += 1;
      isAnswered = true;
    } catch (error) {
      failures.add(error);
    }
    pending -= 1;
    const tookMs = performance.now() - began - dueMs;
    histogram.record(tookMs);
    onEnd?.(dueMs, tookMs, isAnswered);
  };
  let grain = 0;
  for (;;) {
    const elapsedMs = performance.now() - began;
    if (!goesOn(elapsedMs)) break;
    for (; grain * grainMs <= elapsedMs; grain++) {
      const due = Math.floor(((grain + 1) * grainMs * rate) / 1000);
      if (pending > pendingMax)
        throw new Error(`the store cannot keep up with ${rate} requests/s; lower --rate`);
      // `pending` tracks completion, and `sendRequest` never rejects.
      while (asked < due) void ask(grain * grainMs);
    }
    await new Promise((resolve) => setTimeout(resolve, grainMs));
  }
  while (pending > 0) await new Promise((resolve) => setTimeout(resolve, grainMs));
  const seconds = (performance.now() - began) / 1000;
  return {
    operations,
    seconds,
    latency: histogram.percentiles(),
    failures: failures.count,
    said: failures.said,
  };
}

class Failures {
  readonly #said = new Set<string>();
  count = 0;

  get said(): readonly string[] {
    return [...this.#said];
  }

  add(error: unknown): void {
    this.count += 1;
    const text = error instanceof Error ? error.message : String(error);
    if (this.#said.size < saidMax) this.#said.add(text);
    if (this.count > failuresMax)
      throw new Error(`more than ${failuresMax} requests failed; last error: ${text}`);
  }
}

const nanosecondsMax = 60_000_000_000;

export class Histogram {
  readonly #histogram: RecordableHistogram = createHistogram({
    lowest: 1,
    highest: nanosecondsMax,
    figures: 3,
  });

  record(ms: number): void {
    // Two clock readings can be equal, and the histogram rejects values below 1.
    this.#histogram.record(Math.max(1, Math.min(nanosecondsMax, Math.round(ms * 1e6))));
  }

  percentiles(): Percentiles {
    const at = (percentile: number): number => this.#histogram.percentile(percentile) / 1e6;
    const samples = this.#histogram.count;
    if (samples === 0) return { p50Ms: 0, p99Ms: 0, p999Ms: 0, maxMs: 0, samples };
    const maxMs = this.#histogram.max / 1e6;
    return { p50Ms: at(50), p99Ms: at(99), p999Ms: at(99.9), maxMs, samples };
  }
}
