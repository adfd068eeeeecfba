/** The process that generates a load, or holds a directory. It needs `--expose-gc`. */

import { setTimeout as sleep } from "node:timers/promises";
import { type OpenOptions, open } from "../../../src/index.ts";
import { childTask, serveCalls } from "../../lib/child-calls.ts";
import { checkedLoop, closedLoop } from "../load-generator.ts";
import { type Addresses, bucketName, connectClient, type RowClient, rowOf } from "./clients.ts";
import type { Load, OverloadOptions } from "./options.ts";
import {
  OutcomeCounter,
  type Outcomes,
  type ReaderFigures,
  readDuring,
  readerKeys,
} from "./outcomes.ts";
import { type PatchLoad, preparePatches } from "./patches.ts";

export type LoadCalls = typeof calls;

const capacityCallers = 64;
const capacityWarmUpSeconds = 1;
const memorySampleCallsMax = 20_000;
/** A client sends at most 1,000 requests to each of the three nodes. */
const inFlightCallsMax = 3_000;
const sendIntervalMs = 5;

const task = childTask<OverloadOptions>();
const clients: RowClient[] = [];
let running: Promise<[Outcomes, ReaderFigures]> | undefined;
let endpoints: readonly string[] = [];
let sendPatches: (() => Promise<Outcomes>) | undefined;

const idAt = (index: number): string => `row-${index}`;
const rowAt = (index: number) => rowOf(idAt(index), task.valueBytes);

const calls = {
  async holdDirectory({ path, node }: { path: string; node: OpenOptions["node"] }) {
    await open(path, { bucket: bucketName, node });
  },

  async connect({ addresses, load }: { addresses: Addresses; load: Load }) {
    ({ endpoints } = addresses);
    const count = load === "burst" || load === "patch" ? 1 : task.clients;
    for (let i = 0; i < count; i++) clients.push(await connectClient(addresses, load, i));
    for (const client of clients) await client.fillPool?.();
    await Promise.all(readerKeys.map((id) => clients[0]!.set(rowOf(id, task.valueBytes))));
  },

  /** Resolves once the starting loop has returned. */
  async startBurst(kind: "set" | "get") {
    const client = clients[0]!;
    const rows = Array.from({ length: task.burstCalls }, (_, i) => rowAt(i));
    const counter = new OutcomeCounter();
    const pending = rows.map((row) =>
      kind === "set"
        ? client.set(row).then(counter.onSuccess, counter.onFailure)
        : counter.read(client, row.id),
    );
    startReader(Promise.all(pending).then(() => counter.outcomes()));
  },

  async startOpenLoop(rate: number) {
    startReader(writeAtRate(rate));
  },

  async preparePatches(load: PatchLoad) {
    sendPatches = await preparePatches(endpoints, load, task.seconds);
  },

  async sendPatches() {
    if (sendPatches === undefined) throw new Error("no patches were prepared");
    return sendPatches();
  },

  /** Waits for the load that was started last. */
  async finish() {
    if (running === undefined) throw new Error("no load was started");
    return running;
  },

  /** Returns successes per second. Sets write new keys, and gets read the keys of the burst. */
  async measureCapacity(kind: "set" | "get") {
    const client = clients[0]!;
    let next = task.burstCalls;
    const operate = () =>
      kind === "set" ? client.set(rowAt(next++)) : client.get(idAt(next++ % task.burstCalls));
    const load = { callers: capacityCallers, operate };
    await closedLoop({ ...load, seconds: capacityWarmUpSeconds });
    const result = await checkedLoop({ ...load, seconds: task.capacitySeconds });
    return result.operations / result.seconds;
  },

  /** Returns the bytes that a waiting set retains besides its value. Leaves its sets pending. */
  async measureWaitingCall() {
    const count = Math.min(task.burstCalls, memorySampleCallsMax);
    // These fill the request windows, so that all measured calls wait.
    void Promise.allSettled(
      Array.from({ length: inFlightCallsMax }, (_, i) => clients[0]!.set(rowAt(count + i))),
    );
    const before = retainedBytes();
    const pending = Array.from({ length: count }, (_, i) => clients[0]!.set(rowAt(i)));
    // Let the microtasks of the calls run, but no I/O, which would complete some calls.
    await Promise.resolve();
    await new Promise((resolve) => process.nextTick(resolve));
    const bytes = (retainedBytes() - before) / count;
    void Promise.allSettled(pending);
    return bytes - task.valueBytes;
  },
};

function startReader(load: Promise<Outcomes>): void {
  running = Promise.all([load, readDuring(clients[0]!, load)]);
}

/** Unlike `openLoop`, sends every call however many fail or are pending. */
async function writeAtRate(rate: number): Promise<Outcomes> {
  const counter = new OutcomeCounter();
  const options = { timeoutMs: task.timeoutMs };
  const total = Math.ceil(rate * task.seconds);
  const writes: Promise<void>[] = [];
  const startedAt = performance.now();
  while (writes.length < total) {
    await sleep(sendIntervalMs);
    const due = Math.min(total, (rate * (performance.now() - startedAt)) / 1000);
    for (let i = writes.length; i < due; i++) {
      const write = clients[i % clients.length]!.set(rowAt(i), options);
      writes.push(write.then(counter.onSuccess, counter.onFailure));
    }
  }
  await Promise.all(writes);
  return counter.outcomes();
}

function retainedBytes(): number {
  if (globalThis.gc === undefined) throw new Error("start this process with --expose-gc");
  // The second collection waits until the first has freed its array buffers.
  globalThis.gc();
  globalThis.gc();
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  return heapUsed + arrayBuffers;
}

serveCalls(calls);
