/**
 * The measurement loop. Each of `callers` concurrent callers awaits an operation and then starts
 * the next. `driveSync` is the equivalent for synchronous operations.
 */
import { Latencies } from "../lib/latency.ts";

export interface DriveRequest {
  /** Maximum number of operations. */
  readonly operations: number;
  /** Time limit for starting new operations. */
  readonly secondsMax: number;
  readonly callers: number;
  /** One operation in this many is timed. */
  readonly sampleEvery: number;
  readonly operate: (i: number) => unknown;
  /** Receives each result. A callback avoids wrapping every operation in another promise. */
  readonly answered: (answer: unknown, i: number) => void;
}

export interface Driven {
  readonly operations: number;
  readonly endedAt: number;
  readonly latencies: Latencies;
}

const clockEvery = 64;

export async function drive(request: DriveRequest): Promise<Driven> {
  const { callers, sampleEvery, operate, answered } = request;
  const latencies = new Latencies();
  const deadline = performance.now() + request.secondsMax * 1000;
  let limit = request.operations;
  let next = 0;
  const call = async (): Promise<void> => {
    while (next < limit) {
      const i = next++;
      if (i % clockEvery === 0 && performance.now() > deadline) limit = next;
      if (i % sampleEvery === 0) {
        const began = performance.now();
        const answer = await operate(i);
        latencies.record(performance.now() - began);
        answered(answer, i);
      } else {
        answered(await operate(i), i);
      }
    }
  };
  const inFlight: Promise<void>[] = [];
  for (let caller = 0; caller < callers; caller++) inFlight.push(call());
  await Promise.all(inFlight);
  return { operations: next, endedAt: performance.now(), latencies };
}

export function driveSync(request: Omit<DriveRequest, "callers">): Driven {
  const { operations, sampleEvery, operate, answered } = request;
  const latencies = new Latencies();
  const deadline = performance.now() + request.secondsMax * 1000;
  let i = 0;
  for (; i < operations; i++) {
    if (i % clockEvery === 0 && performance.now() > deadline) break;
    if (i % sampleEvery === 0) {
      const began = performance.now();
      const answer = operate(i);
      latencies.record(performance.now() - began);
      answered(answer, i);
    } else {
      answered(operate(i), i);
    }
  }
  return { operations: i, endedAt: performance.now(), latencies };
}
