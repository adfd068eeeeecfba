/**
 * `bench -e`: runs YCSB from this process against an existing cluster. Also reports the nodes' CPU
 * time and message counts if the client has the admin role.
 */
import { type Client, type ConnectOptions, connect } from "../../src/index.ts";
import { ValuePool, Xorshift32 } from "../lib/keys.ts";
import type { ReportRow } from "../lib/measurement.ts";
import type { BenchOutput } from "../lib/output.ts";
import type { BenchMetric, ScenarioReport } from "../lib/scenario.ts";
import { getWorkload } from "../lib/workloads.ts";
import { captureEnvironment } from "../report/environment.ts";
import { ReportWriter } from "../report/report.ts";
import { alignColumns, everwriteName, formatFigure, formatLatency } from "../report/table.ts";
import {
  type EndpointsOptions,
  endpointsUsage,
  parseEndpointsOptions,
  type YcsbLetter,
} from "./endpoints-options.ts";
import { closedLoop, LatencyHistogram, type LoadResult, openLoop } from "./load-generator.ts";
import { messagesPerOperation, snapshotLiveNodes } from "./node-stats.ts";
import {
  createOperationGenerator,
  type YcsbOperationKind,
  YcsbRecords,
  ycsbOperationKinds,
} from "./ycsb.ts";

/** Runs `bench -e` and returns the exit code: 1 if any request failed, otherwise 0. */
export async function runOnEndpoints(
  argv: readonly string[],
  output: BenchOutput,
  credentials: ConnectOptions,
): Promise<number> {
  const options = parseEndpointsOptions(argv);
  if (options === undefined) {
    output.print(endpointsUsage);
    return 0;
  }
  const command = `${output.command} ${argv.join(" ")}`;
  const head = { command, environment: captureEnvironment(), notes: [] };
  const results = new ReportWriter(options.json, head);
  const client = await connect(options.endpoints, { ...credentials, routing: options.routing });
  try {
    const failed = await runYcsbWorkloads({ options, client, credentials, output, results });
    if (options.json !== undefined) output.note(`saved ${options.json}`);
    return failed === 0 ? 0 : 1;
  } finally {
    await client.close();
  }
}

interface RunContext {
  readonly options: EndpointsOptions;
  readonly client: Client;
  readonly credentials: ConnectOptions;
  readonly output: BenchOutput;
  readonly results: ReportWriter;
}

/** Loads the records, runs each workload and prints the results. Returns the failure count. */
async function runYcsbWorkloads({
  options,
  client,
  credentials,
  output,
  results,
}: RunContext): Promise<number> {
  const { n, valueBytes, bucket, prefix, r, w } = options;
  const values = new ValuePool(valueBytes);
  const target = bucket === "" ? client : client.bucket(bucket);
  const records = new YcsbRecords({ bucket: target, n, values, prefix, r, w });
  let failed = 0;
  if (options.loadRecords) {
    const seconds = await forEachRecord(n, options, (index) => records.insert(index));
    output.note(`loaded ${n} records of ${valueBytes} B at ${formatFigure(n / seconds)}/s`);
  }
  const lines: string[][] = [];
  const costs: string[] = [];
  for (const letter of options.ycsbLetters) {
    output.note(`YCSB ${letter.toUpperCase()}: ${getWorkload(`ycsb-${letter}`).what}`);
    const before = await snapshotLiveNodes(client, credentials);
    const result = await runMix(records, letter, options);
    const after = await snapshotLiveNodes(client, credentials);
    failed += result.loadResult.failures;
    lines.push(...tableLines(letter, result));
    const facts = toMetrics(result);
    if (before !== undefined && after !== undefined) {
      const { cpuMs, counts } = after.since(before);
      const { operations } = result.loadResult;
      const micros = (1000 * cpuMs) / operations;
      const messages = messagesPerOperation(counts, operations);
      const metric = { engine: everwriteName, name: "CPU of nodes", value: micros, unit: "µs" };
      facts.push(metric, {
        engine: everwriteName,
        name: "messages",
        value: messages,
        unit: "messages",
      });
      costs.push(
        `${letter.toUpperCase()}: ${formatFigure(micros)} µs, ${messages.toFixed(2)} messages`,
      );
    }
    const dataset = { n, valueBytes };
    const scene: ScenarioReport = { scene: `ycsb-${letter}`, ...dataset, facts, failures: [] };
    results.add({ rows: [toReportRow(letter, result, options)], scenes: [scene] });
  }
  const head = ["", "operations", "ops/s", "p50", "p99", "p99.9", "max", "failed"];
  output.print(alignColumns([head, ...lines]).trimEnd());
  if (costs.length > 0) output.print(`server cost per operation: ${costs.join("; ")}`);
  if (records.siblingReadCount > 0)
    output.print(`reads that found siblings: ${records.siblingReadCount}`);
  if (!options.keepRecords) {
    await forEachRecord(records.recordCount, options, (index) => records.remove(index));
    output.note("removed the records");
  }
  return failed;
}

/** Calls `action` concurrently for each index below `end`. Returns the elapsed seconds. */
async function forEachRecord(
  end: number,
  { callers }: EndpointsOptions,
  action: (index: number) => Promise<void>,
): Promise<number> {
  const startedAt = performance.now();
  let next = 0;
  const runCaller = async (): Promise<void> => {
    while (next < end) await action(next++);
  };
  await Promise.all(Array.from({ length: callers }, runCaller));
  return (performance.now() - startedAt) / 1000;
}

interface MixResult {
  readonly loadResult: LoadResult;
  readonly byKind: ReadonlyMap<YcsbOperationKind, LatencyHistogram>;
}

async function runMix(
  records: YcsbRecords,
  letter: YcsbLetter,
  { callers, seconds, rate }: EndpointsOptions,
): Promise<MixResult> {
  const { mix } = getWorkload(`ycsb-${letter}`);
  if (mix === undefined) throw new Error(`workload ${letter} has no operation mix`);
  const next = createOperationGenerator(records, mix, new Xorshift32(callers));
  const byKind = new Map(ycsbOperationKinds.map((kind) => [kind, new LatencyHistogram()]));
  const operate = async (): Promise<void> => {
    const startedAt = performance.now();
    const { kind, done } = next();
    await done;
    byKind.get(kind)?.record(performance.now() - startedAt);
  };
  const onResult = (): void => undefined;
  const loadResult =
    rate === undefined
      ? await closedLoop({ callers, seconds, operate, onResult })
      : await openLoop({ rate, operate, onResult, shouldContinue: (ms) => ms < seconds * 1000 });
  return { loadResult, byKind };
}

function tableLines(letter: YcsbLetter, { loadResult, byKind }: MixResult): string[][] {
  const { operations, seconds, latency, failures, errorMessages } = loadResult;
  const line = (name: string, samples: number, found: typeof latency, failed: string): string[] => [
    ...[name, samples.toLocaleString("en-US"), formatFigure(samples / seconds)],
    ...[found.p50Ms, found.p99Ms, found.p999Ms, found.maxMs].map(formatLatency),
    failed,
  ];
  const failed = failures === 0 ? "0" : `${failures}: ${errorMessages.join("; ")}`;
  const parts = [...byKind].flatMap(([kind, histogram]) => {
    const found = histogram.percentiles();
    return found.samples === 0 ? [] : [line(`  ${kind}`, found.samples, found, "")];
  });
  return [line(letter.toUpperCase(), operations, latency, failed), ...parts];
}

function toMetrics({ byKind }: MixResult): BenchMetric[] {
  return [...byKind].flatMap(([kind, histogram]) => {
    const { samples, p50Ms, p99Ms, p999Ms } = histogram.percentiles();
    const metric = (name: string, value: number): BenchMetric => ({
      engine: everwriteName,
      name: `${kind} ${name}`,
      value,
      unit: "ms",
    });
    if (samples === 0) return [];
    return [metric("p50", p50Ms), metric("p99", p99Ms), metric("p99.9", p999Ms)];
  });
}

/** Builds a report row for `bench compare`. Server resource usage is unknown and left empty. */
function toReportRow(
  letter: YcsbLetter,
  { loadResult }: MixResult,
  options: EndpointsOptions,
): ReportRow {
  const { n, valueBytes, callers, rate } = options;
  const { name, what } = getWorkload(`ycsb-${letter}`);
  const { operations, seconds, latency } = loadResult;
  const measurement = {
    rate: operations / seconds,
    operations,
    seconds,
    latency,
    drainSeconds: 0,
    cutShort: false,
    cpuSeconds: 0,
    peakBytes: 0,
    diskBytes: 0,
    writtenBytes: undefined,
    writeAmplification: undefined,
    spaceAmplification: undefined,
    details: undefined,
  };
  return {
    workload: name,
    what,
    n,
    valueBytes,
    callers: rate === undefined ? callers : 0,
    durability: "os",
    engines: [{ engine: everwriteName, absent: undefined, rounds: [measurement] }],
  };
}
