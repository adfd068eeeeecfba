/** The process that holds the viewers of `bench watch`, and records when each write arrives. */
import { setTimeout as sleep } from "node:timers/promises";
import { childTask, serveCalls } from "../../lib/child-calls.ts";
import { forEachIndex } from "../../lib/concurrency.ts";
import { LatencyHistogram } from "../../lib/latency.ts";
import { Arrivals } from "./arrivals.ts";
import { watchStores } from "./stores.ts";
import { monotonicMs } from "./subscription.ts";

export interface ViewerTask {
  readonly store: string;
  readonly endpoints: readonly string[];
}

export type ViewerCalls = typeof calls;

const openingConcurrency = 64;
/** `waitForEvents` gives up after this long without an event. */
const silenceMsMax = 20_000;

const task = childTask<ViewerTask>();
const store = watchStores.find(({ name }) => name === task.store)!;
/** One for each viewer. */
let arrivals: Arrivals[] = [];
let [events, resets, stale] = [0, 0, 0];
let failure: unknown;

const calls = {
  /** Resolves once every viewer is ready. Later calls ignore the viewers of an earlier `open`. */
  async open({ topic, count }: { topic: string; count: number }) {
    [resets, stale] = [0, 0];
    arrivals = Array.from({ length: count }, () => new Arrivals());
    await forEachIndex(count, openingConcurrency, (viewer) => {
      const received = arrivals[viewer]!;
      return store.subscribe(task.endpoints, {
        topic,
        onWrite(index, at = monotonicMs()) {
          events += 1;
          received.record(index, at);
        },
        onReset: () => void resets++,
        onStale: () => void stale++,
        onError(error) {
          failure ??= error;
        },
      });
    });
  },

  /** Waits until every viewer has the first `count` writes. Rejects if a subscription has failed. */
  async waitForEvents(count: number) {
    let progressAt = monotonicMs();
    while (failure === undefined && !arrivals.every((viewer) => viewer.has(count))) {
      const before = events;
      await sleep(10);
      if (events > before) progressAt = monotonicMs();
      if (monotonicMs() - progressAt < silenceMsMax) continue;
      const behind = arrivals.filter((viewer) => !viewer.has(count));
      throw new Error(
        `${behind.length} of ${arrivals.length} viewers lack some of ${count} writes`,
      );
    }
    if (failure !== undefined) throw failure;
  },

  /** Returns the time from `repliedAt[i]` to the event of write `first + i`, over all viewers. */
  async summarize({ first, repliedAt }: { first: number; repliedAt: readonly number[] }) {
    const histogram = new LatencyHistogram();
    for (const { times } of arrivals)
      for (const [i, time] of repliedAt.entries()) histogram.record(times[first + i]! - time);
    return { ...histogram.percentiles(), resets, stale };
  },
};

serveCalls(calls);
