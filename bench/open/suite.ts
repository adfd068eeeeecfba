/** `bench open`: measures `open` on a directory beside other local stores. Each has its own process. */

import { execFile } from "node:child_process";
import { join } from "node:path";
import { promisify } from "node:util";
import { open } from "../../src/index.ts";
import { baselineOption } from "../lib/builds.ts";
import { type CallableChild, forkCallable } from "../lib/child-calls.ts";
import { Cleanup } from "../lib/cleanup.ts";
import { roundsOption, secondsOption, toggle } from "../lib/options.ts";
import { median } from "../lib/statistics.ts";
import { alignColumns } from "../report/table.ts";
import { defineBenchmark } from "../runner/benchmark.ts";
import { installPeers } from "../runner/peers.ts";
import { alternate, averageCells } from "../runner/rounds.ts";
import type { Figure, StoreCalls, StoreTask, Workload } from "./store-child.ts";
import { type StoreKind, storeKinds } from "./stores.ts";

interface Plan {
  readonly kinds: readonly StoreKind[];
  readonly baselineUrl: string | undefined;
  readonly directory: string;
  readonly rounds: number;
  readonly seconds: number;
}

const memoryOpenCount = 50;
const loads: readonly (readonly [label: string, Workload, callers: readonly number[]])[] = [
  ["get", "get", [1, 64]],
  ["set", "set", [1, 64]],
  ["atomic write of 3 keys", "atomic", [1, 64]],
  ["scan of 20", "scan", [1]],
];

export const openBenchmark = defineBenchmark({
  name: "open",
  summary: "measure open() on a directory, beside SQLite, LMDB and Deno KV",
  parameters: {
    rounds: roundsOption(3),
    seconds: secondsOption("duration of each measurement", 2),
    baseline: baselineOption,
    hasPeers: toggle("--no-peers", "measure only Everwrite"),
  },
  async measure({ rounds, seconds, baseline, hasPeers }, run) {
    const baselineUrl = baseline?.clientUrl;
    const wanted = storeKinds(baselineUrl).filter((kind) => hasPeers || !kind.package);
    const kinds = installPeers(wanted, run);
    const plan = { kinds, baselineUrl, directory: run.directory, rounds, seconds };
    const rows = [
      ...(await measureCalls(plan)),
      ...(await measureFirstReads(plan)),
      ...(await measureFirstWrite(plan)),
    ];
    run.print(alignColumns([["", ...kinds.map(({ name }) => name)], ...rows]));
    run.print(`a further ":memory:" database, with one write: ${await measureMemoryOpen()} ms`);
    run.footnote(
      "medians after a warm-up round; in parentheses: Everwrite's figure divided by that store's",
      ...kinds.map(({ name, durability }) => `${name}: ${durability}`),
    );
  },
});

/** Opens each kind's store in a new process. */
async function withStores<T>(
  { baselineUrl, directory }: Plan,
  kinds: readonly StoreKind[],
  use: (stores: readonly CallableChild<StoreCalls>[]) => Promise<T>,
): Promise<T> {
  await using cleanup = new Cleanup();
  const stores = kinds.map(({ name }) => {
    const task: StoreTask = { name, baselineUrl, path: join(directory, name) };
    const store = forkCallable<StoreCalls>({ script: "store-child", task });
    cleanup.defer(store.close);
    return store;
  });
  for (const store of stores) await store.call("open");
  const result = await use(stores);
  for (const store of stores) await store.call("close");
  return result;
}

function measureCalls(plan: Plan): Promise<string[][]> {
  const { kinds, rounds, seconds } = plan;
  return withStores(plan, kinds, async (stores) => {
    for (const store of stores) await store.call("fill");
    const rows: string[][] = [];
    for (const [name, workload, callerCounts] of loads)
      for (const callers of callerCounts) {
        const run = (store: CallableChild<StoreCalls>) =>
          store.call("run", { workload, callers, seconds });
        rows.push(...(await compare(`${name}, ${callers} at once (calls/s)`, stores, rounds, run)));
      }
    return rows;
  });
}

function measureFirstReads(plan: Plan): Promise<string[][]> {
  return compare("first get after a start (calls/s)", plan.kinds, plan.rounds, (kind) =>
    withStores(plan, [kind], ([store]) => store!.call("readEachKey", plan.seconds)),
  );
}

function measureFirstWrite({ kinds, directory, rounds }: Plan): Promise<string[][]> {
  let count = 0;
  return compare("process start to first write (ms)", kinds, rounds, async (kind) => {
    const source = `${kind.firstWriteSource()} console.log(String(performance.now())); process.exit();`;
    const args = ["--input-type=module", "-e", source, join(directory, `first-${++count}`)];
    return { value: Number((await promisify(execFile)(process.execPath, args)).stdout) };
  });
}

async function measureMemoryOpen(): Promise<string> {
  const times: number[] = [];
  while (times.length < memoryOpenCount) {
    const startedAt = performance.now();
    const db = await open(":memory:");
    await db.set("key", 1).finally(db.close);
    times.push(performance.now() - startedAt);
  }
  return median(times).toFixed(1);
}

/** Returns a row with each side's median after a warm-up, and one with its syncs if it counts them. */
async function compare<Side>(
  label: string,
  sides: readonly Side[],
  rounds: number,
  measure: (side: Side) => Promise<Figure>,
): Promise<string[][]> {
  const measured = (await alternate(sides, rounds + 1, measure)).map((figures) => figures.slice(1));
  const cells = averageCells(measured.map((figures) => figures.map(({ value }) => value)));
  const syncs = measured
    .map((figures) => figures.flatMap(({ syncsPerCall }) => syncsPerCall ?? []))
    .map((counts) => (counts.length > 0 ? median(counts).toFixed(2) : ""));
  return [[label, ...cells], ...(syncs[0] === "" ? [] : [["  fsyncs a call", ...syncs]])];
}
