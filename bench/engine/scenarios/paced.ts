/**
 * Measures put latency in an open loop at 50,000 puts per second. Latency is measured from each
 * put's scheduled start, so it includes write stalls and event-loop delay. The first two seconds
 * (JIT warm-up) are reported separately.
 */
import { keyAt, Permutation, ValuePool } from "../../lib/keys.ts";
import { LatencyRecorder } from "../../lib/latency.ts";
import type { BenchMetric, ScenarioInput } from "../../lib/scenario.ts";
import { getTarget } from "../targets/all.ts";

const putsPerMs = 50;
const p999MsMax = 5;
const secondsMax = 300;
const warmUpMs = 2000;

export async function paced(request: ScenarioInput): Promise<BenchMetric[]> {
  const { engine, n, directory } = request;
  const values = new ValuePool(request.valueBytes);
  const target = await getTarget(engine).open({ directory, durable: false });
  const shuffle = new Permutation(n, 1);
  const sinceScheduled = new LatencyRecorder();
  const sinceCall = new LatencyRecorder();
  const duringWarmUp = new LatencyRecorder();
  let failure: unknown;
  let pending = 0;
  let next = 0;
  const startedAt = performance.now();
  const put = async (due: number): Promise<void> => {
    const index = shuffle.at(next++);
    const called = performance.now();
    pending += 1;
    try {
      await target.put(keyAt(index), values.valueAt(index));
    } catch (error) {
      failure ??= error;
    }
    pending -= 1;
    const now = performance.now();
    if (due - startedAt < warmUpMs) {
      duringWarmUp.record(now - due);
    } else {
      sinceScheduled.record(now - due);
      sinceCall.record(now - called);
    }
  };
  while (next < n && failure === undefined && performance.now() - startedAt < secondsMax * 1000) {
    const dueNow = Math.min(n, Math.floor((performance.now() - startedAt) * putsPerMs));
    // Do not await: `put` records its own errors, and `pending` counts unfinished puts.
    while (next < dueNow) void put(startedAt + next / putsPerMs);
    await new Promise((resolve) => setImmediate(resolve));
  }
  while (pending > 0) await new Promise((resolve) => setTimeout(resolve, 1));
  const seconds = (performance.now() - startedAt) / 1000;
  if (failure !== undefined) throw failure;
  const notes = target.engineStats?.() ?? {};
  await target.close();
  const due = sinceScheduled.percentiles();
  const fromCall = sinceCall.percentiles();
  const ms = (name: string, value: number): BenchMetric => ({ engine, name, value, unit: "ms" });
  return [
    { engine, name: "puts a second, reached", value: next / seconds, unit: "/s" },
    ms("put since due, p50", due.p50Ms),
    ms("put since due, p99", due.p99Ms),
    { ...ms("put since due, p99.9", due.p999Ms), goal: { most: p999MsMax } },
    ms("put since due, max", due.maxMs),
    ms("put since called, p99.9", fromCall.p999Ms),
    ms("put since due, p99.9 of the first 2 s", duringWarmUp.percentiles().p999Ms),
    ...["flushes", "compactions"].flatMap((name): BenchMetric[] => {
      const value = notes[name];
      return typeof value === "number" ? [{ engine, name, value, unit: "" }] : [];
    }),
  ];
}
