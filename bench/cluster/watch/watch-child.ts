/** The consumer process of `bench watch`: subscribes, and records when each write arrives. */

import { setTimeout as sleep } from "node:timers/promises";
import { serveCalls } from "../../lib/child-calls.ts";
import { LatencyHistogram } from "../load-generator.ts";
import { Arrivals } from "./arrivals.ts";
import { type ConsumerCalls, type ConsumerTask, monotonicMs } from "./consumer.ts";
import { watchStores } from "./stores.ts";
import { keyOf, type Subscription } from "./subscription.ts";

const openingConcurrency = 64;
/** The consumer gives up after this long without an event. */
const silenceMsMax = 20_000;
/** The delay that a node asks an EventSource to keep between requests. */
const retryMs = 1_000;
const resumeMsMax = 60_000;

const task = JSON.parse(process.argv[2]!) as ConsumerTask;
const store = watchStores
  .flatMap((one) => [one, one.baseline ?? one])
  .find(({ name }) => name === task.store)!;
/** One for each viewer of the prefix. Viewers of one key each share one. */
let arrivals: Arrivals[] = [];
/** The streams that have ended, with their cursors. */
const ended: Subscription[] = [];
let [events, resets, stale] = [0, 0, 0];
let failure: unknown;

function onError(error: unknown): void {
  failure ??= error;
}

async function waitFor(isDone: () => boolean, describe: () => string): Promise<void> {
  let progressAt = monotonicMs();
  while (failure === undefined && !isDone()) {
    const before = events;
    await sleep(10);
    if (events > before) progressAt = monotonicMs();
    else if (monotonicMs() - progressAt > silenceMsMax) throw new Error(describe());
  }
  if (failure !== undefined) throw failure;
}

const calls: ConsumerCalls = {
  async open({ topic, count = 1, selection = "prefix", stalls = false, countsStale, resumes }) {
    [resets, stale] = [0, 0];
    const length = selection === "prefix" ? count : 1;
    arrivals = Array.from({ length }, () => new Arrivals(topic.hotKeys));
    const subscribe = (viewer: number): Promise<void> => {
      const received = arrivals[viewer % length]!;
      const subscription: Subscription = {
        topic,
        key: selection === "key" ? keyOf(viewer) : undefined,
        stalls,
        onWrite: (index, at = monotonicMs()) => {
          events += 1;
          if (selection === "prefix" || index === viewer) received.record(index, at);
          else onError(new Error(`the viewer of ${keyOf(viewer)} got ${keyOf(index)}`));
        },
        onReset: () => void resets++,
        onStale: (reason) => {
          if (countsStale) stale += 1;
          else onError(new Error(`the watch is stale: ${reason}`));
        },
        onError,
        onEnd: resumes ? (cursor) => void ended.push({ ...subscription, cursor }) : undefined,
      };
      return store.subscribe(task.endpoints, subscription);
    };
    let next = 0;
    const openNext = async (): Promise<void> => {
      while (next < count) await subscribe(next++);
    };
    await Promise.all(Array.from({ length: openingConcurrency }, openNext));
  },

  async deliveries(count) {
    const incomplete = (): number => arrivals.filter((one) => !one.has(count)).length;
    await waitFor(
      () => arrivals.every((one) => one.has(count)),
      () => `${incomplete()} of ${arrivals.length} viewers lack some of ${count} writes`,
    );
    return { resets, stale };
  },

  backlog: async (since) => {
    const late = arrivals[0]!.times.filter((time) => time > since);
    const lastAt = late.reduce((last, time) => Math.max(last, time), since);
    return { writes: late.length, ms: lastAt - since };
  },

  async latency({ first, since }) {
    const histogram = new LatencyHistogram();
    for (const { times } of arrivals)
      for (const [offset, time] of since.entries()) histogram.record(times[first + offset]! - time);
    return histogram.percentiles();
  },

  async resume() {
    await waitFor(
      () => ended.length === arrivals.length,
      () => `only ${ended.length} of ${arrivals.length} streams ended`,
    );
    const deadline = monotonicMs() + resumeMsMax;
    const errors: string[] = [];
    const reconnect = async (subscription: Subscription): Promise<void> => {
      try {
        await store.subscribe(task.endpoints, { ...subscription, onEnd: undefined });
      } catch (error) {
        if (monotonicMs() > deadline) throw error;
        errors.push(messageOf(error));
        await sleep(retryMs);
        await reconnect(subscription);
      }
    };
    await Promise.all(ended.splice(0).map(reconnect));
    return errors;
  },
};

function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

serveCalls(calls);
