/** Computes the figures of a lasting fault, and checks them against the availability bounds. */
import type { CallSample, FaultRecording } from "./run.ts";

const bounds = {
  /** Calls that start this long after the fault began must succeed. */
  successFromMs: 5_000,
  /** Calls that start this long after the fault began must meet `addedMsMax`. */
  latencyFromMs: 10_000,
  addedMsMax: 300,
  reportMsMax: 10_000,
} as const;

/** A call counts in the period in which it was due. */
export interface FaultFigures {
  /** Includes the calls that were in flight when the fault began. */
  readonly failedEarly: number;
  readonly failedLater: number;
  readonly failedAfter: number;
  /** The longest time in which one kind of call had no success. */
  readonly longestGapMs: number;
  /** From `latencyFromMs` until the fault's end. Failed calls count with their duration. */
  readonly p999Ms: number;
  readonly sampleCount: number;
  readonly report: FaultRecording["report"];
}

export function computeFigures(
  { samples, endMs, report }: FaultRecording,
  row: string,
): FaultFigures {
  const calls = samples.filter((call) => call.row === row && endOf(call) >= 0);
  const between = (fromMs: number, toMs: number) =>
    summarizeWindow(calls.filter(({ dueMs }) => dueMs >= fromMs && dueMs < toMs));
  const settled = between(bounds.latencyFromMs, endMs);
  return {
    failedEarly: between(Number.NEGATIVE_INFINITY, bounds.successFromMs).failureCount,
    failedLater: between(bounds.successFromMs, endMs).failureCount,
    failedAfter: between(endMs, Number.POSITIVE_INFINITY).failureCount,
    longestGapMs: Math.max(...groupByKind(calls).map(longestGapMs)),
    p999Ms: settled.p999Ms,
    sampleCount: settled.count,
    report,
  };
}

/** Describes each bound that the figures miss. `controlMs` is the p99.9 without a fault. */
export function findViolations(
  { failedLater, failedAfter, p999Ms, report }: FaultFigures,
  { controlMs, mustBeReported }: { controlMs: number; mustBeReported: boolean },
): string[] {
  const { successFromMs, addedMsMax, reportMsMax } = bounds;
  const violations: string[] = [];
  const addedMs = Math.ceil(p999Ms - controlMs);
  if (failedLater > 0) violations.push(`${failedLater} calls failed after ${successFromMs} ms`);
  if (failedAfter > 0) violations.push(`${failedAfter} calls failed after the fault's end`);
  if (Number.isNaN(addedMs)) violations.push("the run or its control has no latency samples");
  if (addedMs > addedMsMax)
    violations.push(`p99.9 is ${addedMs} ms above the control, over the limit of ${addedMsMax} ms`);
  if (mustBeReported && (report === undefined || report.atMs > reportMsMax))
    violations.push(`status did not name the node within ${reportMsMax} ms`);
  return violations;
}

/** Says, for each kind of call, when it failed or was slow although the bounds applied. */
export function describeOutliers({ samples, endMs }: FaultRecording, row: string): string[] {
  const outliers = samples.filter(({ dueMs, latencyMs, succeeded }) =>
    succeeded
      ? dueMs >= bounds.latencyFromMs && dueMs < endMs && latencyMs > bounds.addedMsMax
      : dueMs >= bounds.successFromMs,
  );
  return groupByKind(outliers.filter((call) => call.row === row)).map((calls) => {
    const { failureCount, maxMs } = summarizeWindow(calls);
    const seconds = [...new Set(calls.map(({ dueMs }) => Math.floor(dueMs / 1000)))];
    const error = calls.find(({ succeeded }) => !succeeded)?.error;
    return (
      `${calls[0]?.name}: ${failureCount} failed and ${calls.length - failureCount} slow, ` +
      `up to ${Math.round(maxMs)} ms, in seconds ${seconds.join(",")}` +
      (error === undefined ? "" : `; ${error}`)
    );
  });
}

/** The latencies are NaN if there are no calls. */
function summarizeWindow(calls: readonly CallSample[]) {
  const latencies = calls.map(({ latencyMs }) => latencyMs).sort((a, b) => a - b);
  const at = (share: number): number =>
    latencies[Math.ceil(share * calls.length) - 1] ?? Number.NaN;
  const failureCount = calls.filter(({ succeeded }) => !succeeded).length;
  return { count: calls.length, failureCount, p999Ms: at(0.999), maxMs: at(1) };
}

function longestGapMs(calls: readonly CallSample[]): number {
  const successes = calls.filter(({ succeeded }) => succeeded).map(endOf);
  const lastEndMs = calls.reduce((last, call) => Math.max(last, endOf(call)), 0);
  const times = [...successes.sort((a, b) => a - b), lastEndMs];
  return times.reduce((longest, at, i) => Math.max(longest, at - (times[i - 1] ?? 0)), 0);
}

function groupByKind(calls: readonly CallSample[]): CallSample[][] {
  return [...Map.groupBy(calls, ({ name }) => name).values()];
}

function endOf({ dueMs, latencyMs }: CallSample): number {
  return dueMs + latencyMs;
}
