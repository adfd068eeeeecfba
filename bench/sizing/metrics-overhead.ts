/**
 * `bench sizing metrics-overhead [SECONDS]` measures the CPU cost of metrics per native request on
 * three nodes. Short rounds alternate between counting and not counting, so that machine noise
 * affects both alike. Fails if the median overhead reaches 3 %.
 */

import { setTimeout as sleep } from "node:timers/promises";
import { type Client, connect } from "../../src/index.ts";
import { type CallableChild, forkCallable } from "../lib/child-calls.ts";
import type { Measurement } from "./measurement.ts";
import type { MetricsCalls } from "./metrics-child.ts";

const overheadPercentMax = 3;
const [concurrency, updatesPerCaller, pairsMin, scrapeCount] = [64, 2, 20, 30];
const requestsPerRound = 2 * concurrency * updatesPerCaller;
const isBalanced = /^everwrite_transfers 0$.*^everwrite_partitions_under_replicated 0$/ms;

type Nodes = CallableChild<MetricsCalls>;

export async function measureMetricsOverhead({
  directory,
  print,
  size: seconds = 60,
}: Measurement): Promise<void> {
  const nodes: Nodes = forkCallable({
    script: "metrics-child",
    label: "the nodes' process",
    task: {},
    execArgv: [],
  });
  try {
    const address = await nodes.call("start", directory);
    const scrape = async (): Promise<string> => (await fetch(`http://${address}/metrics`)).text();
    while (!isBalanced.test(await scrape())) await sleep(100);
    await using client = await connect(address);
    const pairs = await measurePairs(nodes, client, seconds);
    const scrapes: number[] = [];
    while (scrapes.length < scrapeCount) scrapes.push((await microsOf(nodes, scrape, true)) / 1000);

    const baselines = pairs.map(({ off }) => off / requestsPerRound);
    const percentages = pairs.map(({ on, off }) => 100 * (on / off - 1));
    // The 95 % confidence interval of a median, from the normal approximation of its rank.
    const margin = 0.98 / Math.sqrt(pairs.length);
    const [low, high] = [-margin, margin].map((by) => quantile(percentages, 0.5 + by));
    const median = quantile(percentages, 0.5);
    print(`${pairs.length} pairs of rounds, ${requestsPerRound} requests per round`);
    print(`request without metrics: ${quantile(baselines, 0.5)} µs of CPU time on all nodes`);
    print(`overhead: ${median} % (95 % confidence interval: ${low} to ${high})`);
    print(`scrape: ${quantile(scrapes, 0.5)} ms of CPU time`);
    if (median >= overheadPercentMax)
      throw new Error(`metrics add ${median} % of CPU time; the limit is ${overheadPercentMax} %`);
  } finally {
    await nodes.close();
  }
}

/** Returns the CPU times of rounds with and without counting. */
async function measurePairs(
  nodes: Nodes,
  client: Client,
  seconds: number,
): Promise<{ on: number; off: number }[]> {
  const round = () => Promise.all(Array.from({ length: concurrency }, (_, i) => update(client, i)));
  const pairs: { on: number; off: number }[] = [];
  const startedAt = performance.now();
  const progress = (): number => (performance.now() - startedAt) / (1000 * seconds);
  while (progress() < 1 || pairs.length < pairsMin) {
    const isOnFirst = Math.random() < 0.5;
    const first = await microsOf(nodes, round, isOnFirst);
    const second = await microsOf(nodes, round, !isOnFirst);
    // The first quarter of the run warms up the JIT compiler.
    if (progress() < 0.25) continue;
    pairs.push(isOnFirst ? { on: first, off: second } : { on: second, off: first });
  }
  return pairs;
}

/** Returns the nodes' CPU time during `work`. */
async function microsOf(nodes: Nodes, work: () => unknown, isCounting: boolean): Promise<number> {
  const before = await nodes.call("setCounting", isCounting);
  await work();
  return (await nodes.call("setCounting", isCounting)) - before;
}

async function update(client: Client, caller: number): Promise<void> {
  for (let i = 0; i < updatesPerCaller; i++) {
    const key = `key-${caller}-${i}`;
    const { context } = await client.get(key);
    await client.put(key, "v".repeat(100), { context });
  }
}

function quantile(values: readonly number[], fraction: number): number {
  const sorted = values.toSorted((a, b) => a - b);
  return Number(sorted[Math.floor(fraction * sorted.length)]!.toFixed(1));
}
