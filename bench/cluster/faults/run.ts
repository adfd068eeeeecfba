/** Records every call of a fixed-rate load before, during and after one fault. */

import { setTimeout as sleep } from "node:timers/promises";
import { ValuePool } from "../../lib/keys.ts";
import type { LastingFault } from "../injection/lasting-faults.ts";
import type { LinkTable } from "../injection/links.ts";
import { type CallKind, type FaultCluster, keysPerCall } from "./cluster.ts";

/** Load after the fault's end. It includes the return of the leadership after a first outage. */
export const recoverySeconds = 15;
const statusIntervalMs = 500;

export interface CallSample {
  /** Scheduled start of the call. */
  readonly dueMs: number;
  readonly latencyMs: number;
  readonly succeeded: boolean;
  readonly row: string;
  readonly name: string;
  readonly error?: string | undefined;
}

/** All times are in milliseconds since the fault began. */
export interface FaultRecording {
  readonly samples: readonly CallSample[];
  readonly endMs: number;
  /** The longest time by which this process started a call late, after the warm-up. */
  readonly sendDelayMs: number;
  /** The first status that named the target. */
  readonly report: { readonly atMs: number; readonly cause: string } | undefined;
}

interface RunOptions {
  readonly fault: LastingFault;
  readonly links: LinkTable;
  readonly rate: number;
  readonly seconds: number;
  readonly warmUpSeconds: number;
  readonly valueBytes: number;
}

/** Elects the leader of every key in a closed loop, so that the fixed-rate load starts without a backlog. */
export async function useEveryKey({ calls }: FaultCluster, valueBytes: number): Promise<void> {
  const values = new ValuePool(valueBytes);
  for (let i = 0; i < keysPerCall; i++)
    await Promise.all(calls.map(({ send }) => send(i, values.valueAt(i))));
}

export async function recordFault(
  cluster: FaultCluster,
  options: RunOptions,
): Promise<FaultRecording> {
  const { fault, links, rate, seconds, warmUpSeconds, valueBytes } = options;
  const { calls, largeWrite } = cluster;
  const values = new ValuePool(valueBytes);
  const pending: Promise<CallSample>[] = [];
  const startedAt = performance.now();
  let isLoading = true;
  let sendDelayMs = 0;
  // `openLoop` wakes every millisecond, which is ten times as often as this light load needs.
  const sendCalls = async (): Promise<void> => {
    for (let i = 0; isLoading; i++) {
      const dueAt = startedAt + (1000 * i) / rate;
      while (performance.now() < dueAt) await sleep(Math.ceil(dueAt - performance.now()));
      sendDelayMs = Math.max(sendDelayMs, performance.now() - dueAt);
      const index = Math.floor(i / calls.length);
      pending.push(timeCall(calls[i % calls.length]!, index, values.valueAt(i), dueAt));
    }
  };
  const load = sendCalls();
  try {
    await sleep(1000 * warmUpSeconds);
    const target = await cluster.findTarget();
    sendDelayMs = 0;
    const beganAt = performance.now();
    const end = await fault.begin({
      ...target,
      links,
      writeLarge: (i, value) => pending.push(timeCall(largeWrite, i, value, performance.now())),
    });
    const report = pollStatus(cluster, beganAt, 1000 * seconds);
    await sleep(1000 * seconds);
    await end();
    const endMs = performance.now() - beganAt;
    await sleep(1000 * recoverySeconds);
    isLoading = false;
    await load;
    const samples = (await Promise.all(pending)).map((sample) => ({
      ...sample,
      dueMs: sample.dueMs - beganAt,
    }));
    return { samples, endMs, sendDelayMs, report: await report };
  } finally {
    isLoading = false;
    await load;
  }
}

async function timeCall(
  { row, name, send }: CallKind,
  index: number,
  value: Buffer,
  dueMs: number,
): Promise<CallSample> {
  let error: string | undefined;
  try {
    await send(index, value);
  } catch (thrown) {
    error = String(thrown);
  }
  const latencyMs = performance.now() - dueMs;
  return { row, name, dueMs, latencyMs, succeeded: error === undefined, error };
}

async function pollStatus(
  { reportedCause }: FaultCluster,
  beganAt: number,
  limitMs: number,
): Promise<FaultRecording["report"]> {
  while (reportedCause !== undefined && performance.now() - beganAt < limitMs) {
    await sleep(statusIntervalMs);
    // A status call that fails names no node.
    const cause = await reportedCause().catch(() => undefined);
    if (cause !== undefined) return { atMs: performance.now() - beganAt, cause };
  }
  return undefined;
}
