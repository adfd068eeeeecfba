/** Tests the cluster benchmark's load generators, counters, summaries and arguments. */

import { readFileSync } from "node:fs";
import { pathToFileURL } from "node:url";
import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";
import { parseEndpointsOptions } from "../../bench/cluster/endpoints-options.ts";
import { closedLoop, LatencyHistogram, openLoop } from "../../bench/cluster/load-generator.ts";
import { messagesPerOperation } from "../../bench/cluster/node-stats.ts";
import { parseClusterOptions } from "../../bench/cluster/options.ts";
import type { ClusterMeasurement } from "../../bench/cluster/plan.ts";
import { cpuSharesByComponent, resolveSourceFile } from "../../bench/cluster/profile.ts";
import type { RoundResult } from "../../bench/cluster/rounds.ts";
import type { StoreAdapter } from "../../bench/cluster/store.ts";
import { allStores, getStore } from "../../bench/cluster/stores/all.ts";
import { computePeerRatios, toReportRows } from "../../bench/cluster/summary.ts";
import { clusterThroughputTable } from "../../bench/cluster/tables.ts";
import { YcsbRecords } from "../../bench/cluster/ycsb.ts";
import { UsageError } from "../../bench/lib/arguments.ts";
import { ValuePool } from "../../bench/lib/keys.ts";
import { isBaseline, isEverwrite } from "../../bench/report/table.ts";
import { type Bucket, Context } from "../../src/index.ts";
import { chunkPath } from "../support/chunks.ts";

describe("latencies", () => {
  test("percentiles are accurate and latencies are capped at one minute", () => {
    const histogram = new LatencyHistogram();
    for (let i = 1; i <= 1000; i++) histogram.record(i);
    histogram.record(90_000);
    const { p50Ms, p99Ms, maxMs, samples } = histogram.percentiles();
    expect(samples).toBe(1001);
    expect(p50Ms / 501).toBeCloseTo(1, 2);
    expect(p99Ms / 991).toBeCloseTo(1, 2);
    expect(maxMs / 60_000).toBeCloseTo(1, 2);
  });
});

describe("load", () => {
  beforeEach(() => {
    vi.useFakeTimers({ toFake: ["performance", "setTimeout", "clearTimeout"] });
  });
  afterEach(() => {
    vi.useRealTimers();
  });

  const wait = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms));
  const ignore = (): void => undefined;

  test("open loop measures latency from the scheduled start during a stall", async () => {
    // All requests sent in the first 100 ms complete at 100 ms.
    const startedAt = performance.now();
    const operate = (): Promise<void> => wait(Math.max(1, startedAt + 100 - performance.now()));
    const load = openLoop({
      rate: 1000,
      shouldContinue: (ms) => ms < 1000,
      operate,
      onResult: ignore,
    });
    await vi.advanceTimersByTimeAsync(1200);
    const { operations, latency, failures } = await load;
    expect(failures).toBe(0);
    expect(operations).toBeGreaterThanOrEqual(990);
    expect(operations).toBeLessThanOrEqual(1010);
    // The 100 ms stall delays 10 % of the requests, so the p99 latency is close to 100 ms.
    expect(latency.p50Ms).toBeLessThan(3);
    expect(latency.p99Ms).toBeGreaterThan(85);
  });

  test("open loop keeps its rate when replies are slow", async () => {
    let sent = 0;
    const operate = (): Promise<void> => {
      sent += 1;
      return wait(500);
    };
    const load = openLoop({
      rate: 200,
      shouldContinue: (ms) => ms < 1000,
      operate,
      onResult: ignore,
    });
    await vi.advanceTimersByTimeAsync(900);
    expect(sent).toBeGreaterThanOrEqual(175);
    await vi.advanceTimersByTimeAsync(1000);
    expect((await load).operations).toBe(sent);
  });

  test("closed loop waits for each reply and reports failures", async () => {
    let sent = 0;
    const operate = async (): Promise<void> => {
      await wait(10);
      sent += 1;
      if (sent % 10 === 0) throw new Error("the tenth");
    };
    const load = closedLoop({ callers: 4, seconds: 1, operate, onResult: ignore });
    await vi.advanceTimersByTimeAsync(1100);
    const { operations, failures, errorMessages, latency } = await load;
    expect(operations + failures).toBe(400);
    expect(failures).toBe(40);
    expect(errorMessages).toEqual(["the tenth"]);
    expect(latency.p50Ms).toBeCloseTo(10, 0);
  });

  test("a wrong result counts as a failure", async () => {
    const onResult = (): void => {
      throw new Error("a read gave nothing");
    };
    const load = closedLoop({ callers: 1, seconds: 0.05, operate: () => wait(10), onResult });
    await vi.advanceTimersByTimeAsync(100);
    expect(await load).toMatchObject({ operations: 0, errorMessages: ["a read gave nothing"] });
  });
});

describe("ratios to peers", () => {
  const dataset = { n: 1000, valueBytes: 100 };

  test("ratios are computed within each round", () => {
    const done = [1, 2, 3].flatMap((round) => [
      roundResult("everwrite", round, { operations: 1000 * round }),
      roundResult("redis", round, { operations: 2000 * round }),
    ]);
    const { facts } = computePeerRatios(done, dataset);
    const shares = facts.filter(({ name }) => name === "everwrite, write ×64: of redis's rate");
    expect(shares.map(({ value }) => value)).toEqual([50, 50, 50]);
    expect(shares[0]).toMatchObject({ unit: "%", goal: { least: 100 } });
  });

  test("p99.9 is compared with the lowest p99.9 of any peer", () => {
    const done = [
      roundResult("everwrite", 1, { p999Ms: 30 }),
      roundResult("redis", 1, { p999Ms: 20 }),
      roundResult("nats", 1, { p999Ms: 10 }),
    ];
    const worst = computePeerRatios(done, dataset).facts.find(({ name }) => name.includes("p99.9"));
    expect(worst).toMatchObject({ value: 3, goal: { most: 1 } });
  });

  test("no ratios are reported without a peer", () => {
    expect(computePeerRatios([roundResult("everwrite", 1, {})], dataset).facts).toEqual([]);
  });
});

describe("rows", () => {
  const stores = allStores.filter(({ name }) => ["everwrite", "redis", "etcd"].includes(name));
  const rows = [{ workload: "write", callers: 64 }] as const;
  const request = { stores, rows, n: 1000, valueBytes: 100 };

  test("a missing store shows a dash, and a store with request errors shows failed", () => {
    const unavailable = new Map([["etcd", "there is no etcd"]]);
    const roundResults = [
      roundResult("everwrite", 1, { operations: 5000 }),
      roundResult("redis", 1, { failures: 3 }),
    ];
    const reportRows = toReportRows({ ...request, unavailable, roundResults });
    expect(reportRows[0]?.engines.map(({ absent }) => absent)).toEqual([
      undefined,
      "requests failed: no",
      "there is no etcd",
    ]);
    expect(clusterThroughputTable(reportRows)).toMatch(/write ×64 +5000 +failed +—/);
  });

  test("each store reports its own durability", () => {
    const labels = (workload: "putMany" | "getMany", ...names: string[]) => {
      const selection = { stores: names.map(getStore), rows: [{ workload, callers: 8 }] };
      return toReportRows({ ...request, ...selection, unavailable: new Map(), roundResults: [] })
        .flatMap((row) => [row, ...row.engines])
        .map(({ durability }) => durability);
    };
    expect(labels("putMany", "redis", "baseline-sync")).toEqual(["mixed", "os", "power cut"]);
    expect(labels("putMany", "etcd")).toEqual(["power cut", "power cut"]);
    expect(labels("getMany", "everwrite")).toEqual(["read", "read"]);
  });

  test("one failed round invalidates the row", () => {
    const lost: RoundResult = {
      store: "redis",
      round: 2,
      workload: "write",
      callers: 64,
      measurement: undefined,
      failure: "client process exited with SIGKILL",
    };
    const roundResults = [roundResult("redis", 1, {}), lost];
    const reportRows = toReportRows({ ...request, unavailable: new Map(), roundResults });
    expect(reportRows[0]?.engines[1]?.absent).toBe("client process exited with SIGKILL");
  });

  test("Everwrite variants and baselines are recognized by name", () => {
    const names = allStores.map(({ name }: StoreAdapter) => name);
    expect(names.filter(isEverwrite)).toEqual([
      "everwrite",
      "everwrite-sync",
      "everwrite-consistent",
      "everwrite-http",
    ]);
    expect(names.filter(isBaseline)).toEqual(["(ws)", "(ws-batched)"]);
  });
});

test("message counts include hedged requests and exclude gossip", () => {
  const counts = {
    "requests.get": 105,
    "requests.admin": 6,
    "sent.read": 110,
    "sent.read-reply": 110,
    "sent.gossip": 900,
  };
  expect(messagesPerOperation(counts, 100)).toBe(4.3);
});

test("a CPU profile is broken down by component without idle time", () => {
  const frame = (functionName: string, url = "") => ({ functionName, url });
  const frames = [
    frame("(idle)"),
    frame("(garbage collector)"),
    frame("decodeFrame", "file:///x/dist/src/core/protocol/codec.js"),
    frame("put", "file:///x/dist/src/core/quorum/put.js"),
    frame("sendFrame", "file:///x/node_modules/ws/lib/sender.js"),
    frame("writev", "node:internal/stream_base_commons"),
  ];
  const shares = cpuSharesByComponent({
    nodes: frames.map((callFrame, id) => ({ id, callFrame })),
    samples: [0, 1, 2, 3, 3, 4, 5],
    timeDeltas: [1000, 10, 20, 15, 15, 30, 10],
  });
  expect(Object.fromEntries(shares)).toEqual({
    "garbage collector": 0.1,
    codec: 0.2,
    protocol: 0.3,
    ws: 0.3,
    "sockets and streams of Node": 0.1,
  });
});

test("a frame in a bundle resolves to its source file", () => {
  const built = pathToFileURL(chunkPath("threads"));
  const lines = readFileSync(built, "utf8").split("\n");
  const lineNumber = lines.findIndex((line) => line.startsWith("function mayContain("));
  expect(
    resolveSourceFile({ functionName: "mayContain", url: built.href, lineNumber }, new Map()),
  ).toBe("/native-free-engine/sstable/bloom-filter.ts");
});

describe("YCSB records", () => {
  const values = new ValuePool(10);

  test("update passes the cached context, or reads first if there is none", async () => {
    const calls: string[] = [];
    const context = (name: string): Context => new Context(Buffer.from(name));
    const bucket = {
      get: async (key: string) => {
        calls.push(`get ${key.slice(-2)}`);
        return { values: [], context: context("read") };
      },
      put: async (key: string, _value: unknown, options: { context?: Context }) => {
        const given = options.context && Buffer.from(options.context.bytes).toString();
        calls.push(`put ${key.slice(-2)} over ${given}`);
        return { context: context("put") };
      },
    } as unknown as Bucket;
    const records = new YcsbRecords({
      bucket,
      n: 5,
      values,
      prefix: "p",
      r: undefined,
      w: undefined,
    });
    await records.insert(1);
    await records.update(1);
    await records.update(2);
    expect(calls).toEqual([
      "put 10 over undefined",
      "put 10 over put",
      "get 20",
      "put 20 over read",
    ]);
  });

  test("remove also deletes concurrent writes", async () => {
    const bucket = new SingleKeyBucket();
    const records = new YcsbRecords({
      bucket: bucket as unknown as Bucket,
      n: 5,
      values,
      prefix: "p",
      r: undefined,
      w: undefined,
    });
    await records.insert(1);
    await Promise.all([records.update(1), records.update(1)]);
    expect(bucket.live.size).toBe(2);
    await records.remove(1);
    expect([...bucket.live]).toEqual([]);
    // A slow read can replace the cached context with an older one.
    await Promise.all([records.insert(2), records.read(2)]);
    await records.remove(2);
    expect([...bucket.live]).toEqual([]);
  });
});

describe("arguments", () => {
  test("the default is every store and every part except profile and leaders", () => {
    const options = parseClusterOptions([]);
    expect(options?.parts).toEqual(["speed", "paced", "costs", "faults"]);
    expect(options?.stores).toEqual(allStores.map(({ name }) => name));
    expect(parseClusterOptions(["costs", "--stores", "redis,ws"])).toMatchObject({
      parts: ["costs"],
      stores: ["redis", "(ws)"],
    });
  });

  test.each([[["speeed"]], [["--stores", "mongodb"]], [["--n", "7"]], [["--fast"]]])(
    "bench cluster %j is a usage error",
    (argv) => {
      expect(() => parseClusterOptions(argv)).toThrow(UsageError);
    },
  );

  test.each([[["g"]], [["--rate", "0"]], [["--routing", "best"]], [["--callers", "1,2"]]])(
    "bench -e X %j is a usage error",
    (argv) => {
      expect(() => parseEndpointsOptions(["-e", "x", ...argv])).toThrow(UsageError);
    },
  );
});

/** A fake bucket with one key. A causal context is a list of write IDs. */
class SingleKeyBucket {
  /** IDs of the writes that have not been superseded. */
  readonly live = new Set<number>();
  #writes = 0;

  async get() {
    const context = encodeContext([...this.live]);
    // Delay the reply, so that its context can be stale on arrival.
    await new Promise((resolve) => setImmediate(resolve));
    return { values: [...this.live], context };
  }

  async put(_key: string, _value: unknown, { context }: { context?: Context }) {
    const seen = decodeContext(context);
    for (const write of seen) this.live.delete(write);
    this.#writes += 1;
    this.live.add(this.#writes);
    return { context: encodeContext([...seen, this.#writes]) };
  }

  async delete(_key: string, { context }: { context?: Context } = {}) {
    for (const write of decodeContext(context ?? (await this.get()).context))
      this.live.delete(write);
  }
}

function encodeContext(writes: readonly number[]): Context {
  return new Context(Buffer.from(JSON.stringify(writes)));
}

function decodeContext(context: Context | undefined): number[] {
  return context === undefined ? [] : JSON.parse(Buffer.from(context.bytes).toString());
}

function roundResult(
  store: string,
  round: number,
  {
    operations = 1000,
    failures = 0,
    p999Ms = 1,
  }: { operations?: number; failures?: number; p999Ms?: number },
): RoundResult {
  const measurement: ClusterMeasurement = {
    operations,
    seconds: 1,
    failures,
    errorMessages: failures > 0 ? ["no"] : [],
    latency: { p50Ms: 1, p99Ms: 1, p999Ms, maxMs: p999Ms, samples: operations },
    clientCpuMs: 10,
    serverCpuMs: [10, 10, 10],
    peakBytes: 1,
    diskBytes: 1,
    writtenBytes: 1,
    wireBytes: 1,
    counts: {},
  };
  return { store, round, workload: "write", callers: 64, measurement };
}
