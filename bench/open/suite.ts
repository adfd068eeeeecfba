/** `bench open`: measures `open` on a directory beside other local stores. Each has its own process. */
import { execFile } from "node:child_process";
import { existsSync, mkdirSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { pathToFileURL } from "node:url";
import { promisify } from "node:util";
import { open } from "../../src/index.ts";
import { median } from "../cluster/redis/throughput.ts";
import { turnsOf } from "../cluster/watch/load.ts";
import { parseBenchArguments, parseIntegerFlag, UsageError } from "../lib/arguments.ts";
import { type CallableChild, forkCallable } from "../lib/child-calls.ts";
import { withTempDirectory } from "../lib/cleanup.ts";
import type { BenchOutput } from "../lib/output.ts";
import { installPeers, usePeersDirectory } from "../lib/peers.ts";
import { captureEnvironment, describeEnvironment } from "../report/environment.ts";
import { alignColumns, formatFigure } from "../report/table.ts";
import type { Figure, StoreCalls, StoreTask, Workload } from "./store-child.ts";
import { type StoreKind, storeKinds } from "./stores.ts";

const openUsage = `\
bench open             measure open() on a directory, beside SQLite, LMDB and Deno KV

--rounds 3             number of rounds after a warm-up; the table has their medians
--seconds 2            duration of each measurement
--baseline D           also measure the Everwrite build in this package directory, 0.5.0 or later
--no-peers             measure only Everwrite
--peers-dir D          where to install the other stores
--dir D                data directory (default: the system's temporary directory)`;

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

export async function runOpenSuite(argv: readonly string[], output: BenchOutput): Promise<number> {
  const { values, positionals } = parseBenchArguments(argv, {
    rounds: { type: "string", default: "3" },
    seconds: { type: "string", default: "2" },
    baseline: { type: "string" },
    "no-peers": { type: "boolean" },
    "peers-dir": { type: "string" },
    dir: { type: "string", default: tmpdir() },
    help: { type: "boolean", short: "h" },
  });
  if (values.help) {
    output.print(openUsage);
    return 0;
  }
  if (positionals.length > 0) throw new UsageError(`bench open has no part ${positionals[0]}`);
  const rounds = parseIntegerFlag("rounds", values.rounds, { min: 1, max: 100 });
  const seconds = parseIntegerFlag("seconds", values.seconds, { min: 1, max: 3600 });
  const baselineUrl = values.baseline === undefined ? undefined : entryUrlOf(values.baseline);
  if (values["peers-dir"] !== undefined) usePeersDirectory(values["peers-dir"]);
  const wanted = storeKinds(baselineUrl).filter((kind) => !kind.package || !values["no-peers"]);
  const packages = wanted.flatMap((kind) => kind.package ?? []);
  const failures = installPeers(packages, output.note);
  for (const [name, reason] of failures) output.note(`skipped ${name}, which ${reason}`);
  const kinds = wanted.filter((kind) => !failures.has(kind.package ?? ""));
  output.print(describeEnvironment(captureEnvironment()));
  mkdirSync(values.dir, { recursive: true });
  const rows = await withTempDirectory(values.dir, async (directory) => {
    const plan = { kinds, baselineUrl, directory, rounds, seconds };
    return [
      ...(await measureCalls(plan)),
      ...(await measureFirstReads(plan)),
      ...(await measureFirstWrite(plan)),
    ];
  });
  output.print(alignColumns([["", ...kinds.map(({ name }) => name)], ...rows]));
  if (kinds.length > 1) output.print("in parentheses: Everwrite's figure divided by that store's");
  output.print(`a further ":memory:" database, with one write: ${await measureMemoryOpen()} ms`);
  for (const { name, durability } of kinds) output.print(`${name}: ${durability}`);
  return 0;
}

function entryUrlOf(directory: string): string {
  const path = resolve(directory, "dist/src/index.js");
  if (existsSync(path)) return pathToFileURL(path).href;
  throw new UsageError(
    `--baseline: ${path} does not exist; give the directory of a built or installed Everwrite`,
  );
}

/** Opens each kind's store in a new process. */
async function withStores<T>(
  { baselineUrl, directory }: Plan,
  kinds: readonly StoreKind[],
  use: (stores: readonly CallableChild<StoreCalls>[]) => Promise<T>,
): Promise<T> {
  const stores = kinds.map(({ name }) => {
    const task: StoreTask = { name, baselineUrl, path: join(directory, name) };
    return forkCallable<StoreCalls>({ script: "store-child", label: name, task, execArgv: [] });
  });
  try {
    for (const store of stores) await store.call("open");
    const result = await use(stores);
    for (const store of stores) await store.call("close");
    return result;
  } finally {
    for (const store of stores) await store.close();
  }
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
  const results = new Map(sides.map((side) => [side, [] as Figure[]]));
  for (const side of turnsOf(sides, rounds + 1)) results.get(side)!.push(await measure(side));
  const measured = [...results.values()].map((figures) => figures.slice(1));
  const cells = measured
    .map((figures) => median(figures.map(({ value }) => value)))
    .map(
      (value, i, [own]) => formatFigure(value) + (i > 0 ? ` (${(own! / value).toFixed(2)})` : ""),
    );
  const syncs = measured
    .map((figures) => figures.flatMap(({ syncsPerCall }) => syncsPerCall ?? []))
    .map((counts) => (counts.length > 0 ? median(counts).toFixed(2) : ""));
  return [[label, ...cells], ...(syncs[0] === "" ? [] : [["  fsyncs a call", ...syncs]])];
}
