/** The throughput tables of `bench redis`. Every row has 64 requests in flight, on random keys. */

import { execFile } from "node:child_process";
import { promisify } from "node:util";
import type { Bucket } from "../../../src/index.ts";
import { Xorshift32 } from "../../lib/keys.ts";
import { median } from "../../lib/statistics.ts";
import { alignColumns, formatFigure } from "../../report/table.ts";
import { checkedLoop } from "../load-generator.ts";
import { totalCpuMs } from "../process-usage.ts";
import { type Argv, RedisConnection } from "../redis-connection.ts";

export interface Timing {
  readonly rounds: number;
  readonly seconds: number;
  readonly warmUpSeconds: number;
  step(name: string): void;
}

export interface Target {
  readonly port: number;
  readonly pids: readonly number[];
}

export interface Throughput {
  readonly operations: number;
  readonly seconds: number;
}

export interface Row {
  readonly name: string;
  readonly pids: readonly number[];
  /** The row that this one is compared with, within each round. */
  readonly baseline?: Row;
  run(seconds: number): Promise<Throughput>;
}

const callers = 64;
const keyCount = 20_000;
export const value = "v".repeat(100);
const random = new Xorshift32(3);

/** Returns a key as redis-benchmark names it. */
export function randomKey(prefix: "key" | "counter"): string {
  return `${prefix}:${`${random.below(keyCount)}`.padStart(12, "0")}`;
}

export async function clientTable(bucket: Bucket, { port, pids }: Target, timing: Timing) {
  const keys = Array.from({ length: keyCount }, (_, i) => `${i}`.padStart(12, "0"));
  await bucket.setMany(keys.map((key) => [`key:${key}`, value]));
  await bucket.setMany(keys.map((key) => [`counter:${key}`, "0"]));
  const operations = {
    SET: () => bucket.set(randomKey("key"), value),
    GET: () => bucket.get(randomKey("key")),
    INCR: () => bucket.increment(randomKey("counter")),
  };
  const rows = Object.entries(operations).flatMap(([name, operate]): Row[] => {
    const client = {
      name: `${name}, Node client`,
      pids,
      run: (seconds: number) => checkedLoop({ callers, seconds, operate }),
    };
    const run = (...flags: string[]) => redisBenchmark(port, [...flags, "-t", name]);
    const many = {
      name: `${name}, 64 connections`,
      pids,
      baseline: client,
      run: run("-c", `${callers}`),
    };
    const one = {
      name: `${name}, one pipelined connection`,
      pids,
      baseline: many,
      run: run("-c", "1", "-P", `${callers}`),
    };
    return [client, many, one];
  });
  return measureRows(rows, timing, "the row above");
}

export async function durabilityTable(
  targets: Readonly<Record<"everwrite" | "synced" | "plain", Target>>,
  timing: Timing,
): Promise<string> {
  const row = (name: string, { port, pids }: Target, ...after: Argv[]): Row => ({
    name,
    pids,
    run: async (seconds) => {
      const connections = await Promise.all(
        Array.from({ length: callers }, () => RedisConnection.open(port)),
      );
      const operate = async (caller: number): Promise<void> => {
        const replies = await connections[caller]!.run(["SET", randomKey("key"), value], ...after);
        if (replies.includes(":0")) throw new Error("no replica acknowledged the write");
      };
      return checkedLoop({ callers, seconds, operate }).finally(() => {
        for (const connection of connections) connection.close();
      });
    },
  });
  const everwrite = row("SET, Everwrite", targets.everwrite);
  const others = [
    row("SET, three Redis servers, appendfsync always, WAIT 1", targets.synced, ["WAIT", 1, 5_000]),
    row("SET, one Redis server without AOF", targets.plain),
  ];
  return measureRows(
    [everwrite, ...others.map((one) => ({ ...one, baseline: everwrite }))],
    timing,
    "Everwrite",
  );
}

/** Returns the rate, and the CPU time that the servers took per operation. */
export async function measure(pids: readonly number[], run: () => Promise<Throughput>) {
  const before = totalCpuMs(pids);
  const { operations, seconds } = await run();
  return { rate: operations / seconds, cpuUs: (1000 * (totalCpuMs(pids) - before)) / operations };
}

/** redis-benchmark runs for a number of requests, so each run takes it from the rate of the last. */
function redisBenchmark(port: number, flags: readonly string[]): Row["run"] {
  let rate = 5_000;
  return async (seconds) => {
    const operations = callers * Math.ceil((rate * seconds) / callers);
    const sizes = ["-n", operations, "-r", keyCount, "-d", value.length, "-p", port].map(String);
    // It exits with an error after any error reply.
    const { stdout } = await promisify(execFile)("redis-benchmark", [...sizes, ...flags, "--csv"]);
    rate = Number(/^"[A-Z]+","([\d.]+)"/m.exec(stdout)?.[1]);
    if (!(rate > 0)) throw new Error(`redis-benchmark printed no rate: ${stdout}`);
    return { operations, seconds: operations / rate };
  };
}

export async function measureRows(rows: readonly Row[], timing: Timing, baselineName: string) {
  const results = new Map(rows.map((row) => [row, [] as { rate: number; cpuUs: number }[]]));
  for (let round = 0; round <= timing.rounds; round++) {
    timing.step(round === 0 ? "warm-up" : `round ${round}`);
    for (const row of rows) {
      if (round === 0) await row.run(timing.warmUpSeconds);
      else results.get(row)!.push(await measure(row.pids, () => row.run(timing.seconds)));
    }
  }
  const lines = [...results].map(([{ name, baseline }, rounds]) => {
    const ratios = baseline && rounds.map(({ rate }, i) => rate / results.get(baseline)![i]!.rate);
    const medians = [rounds.map(({ rate }) => rate), rounds.map(({ cpuUs }) => cpuUs), ratios];
    return [name, ...medians.map((numbers) => (numbers ? formatFigure(median(numbers)) : ""))];
  });
  return alignColumns([["", "per second", "server µs", `ratio to ${baselineName}`], ...lines]);
}
