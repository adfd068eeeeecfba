/** `bench bulk`: measures calls on many keys and on large values, in a directory of `open` or on three nodes. */

import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { spawnBenchCluster } from "../cluster/nodes.ts";
import { etcdRequirements, startEtcd } from "../cluster/stores/etcd.ts";
import { baselineOption, currentBuild, type EverwriteBuild } from "../lib/builds.ts";
import { type CallableChild, forkCallable } from "../lib/child-calls.ts";
import { Cleanup, withTempDirectory } from "../lib/cleanup.ts";
import { integer, type OptionsOf, operands, option, roundsOption, toggle } from "../lib/options.ts";
import { geometricMean } from "../lib/statistics.ts";
import { alignColumns } from "../report/table.ts";
import { defineBenchmark, type Run } from "../runner/benchmark.ts";
import { installPeers } from "../runner/peers.ts";
import { alternate, averageCells, inTurnOrder } from "../runner/rounds.ts";
import type { BulkCalls, BulkTask } from "./bulk-child.ts";
import { type FileTarget, fileCommandNames, runFileCommand } from "./file-commands.ts";
import type { StoreAddress } from "./stores.ts";
import { type WorkloadName, workloads } from "./workloads.ts";

const workloadNames = Object.keys(workloads) as WorkloadName[];

const parameters = {
  names: operands("[workloads...]", "workloads to run", [...workloadNames, ...fileCommandNames]),
  isCluster: toggle("--cluster", "measure three nodes beside etcd, without the kvctl workloads"),
  n: option("--n <count>", "number of keys", integer(2_000, 10_000_000), "200000"),
  starts: option(
    "--starts <count>",
    "number of times that all rounds run, each time on new stores",
    integer(1, 100),
    "2",
  ),
  rounds: roundsOption(2),
  turnMs: option(
    "--turn <ms>",
    "duration of each measurement that does not take all keys",
    integer(10, 3_600_000),
    "1000",
  ),
  baseline: baselineOption,
  hasPeers: toggle("--no-peers", "measure only Everwrite"),
};

type Options = OptionsOf<typeof parameters>;

interface Side {
  readonly name: string;
  readonly address: StoreAddress;
  /** Set for a build of Everwrite. */
  readonly files?: FileTarget;
}

interface Contender {
  readonly name: string;
  start(directory: string, cleanup: Cleanup): Promise<Omit<Side, "name">>;
}

/** Takes the rates of one row, for each side. A rate is undefined if the store lacks a call. */
type AddRates = (
  label: string,
  rates: ReadonlyMap<string, readonly (number | undefined)[]>,
) => void;

export const bulkBenchmark = defineBenchmark({
  name: "bulk",
  summary: "measure scans, counts, batches, queues and imports, beside SQLite or etcd",
  parameters,
  async measure(options, run) {
    const { n, starts, rounds } = options;
    const contenders = contendersOf(options, run);
    const rows = new Map<string, number[][]>();
    const lineOf = (label: string, rates: readonly (readonly number[])[]): string[] => [
      label,
      ...averageCells(rates, geometricMean),
    ];
    const addRates: AddRates = (label, byName) => {
      const rates = contenders.map(({ name }) =>
        byName.get(name)!.filter((one) => one !== undefined),
      );
      const earlier = rows.get(label);
      rows.set(label, earlier?.map((all, side) => [...all, ...rates[side]!]) ?? rates);
      run.step(lineOf(label, rates).join("  "));
    };
    // The speed of a process can differ from that of an identical one for its whole life, and with the
    // order in which the two started. Further rounds cannot average that out, so the stores start again.
    for (let start = 1; start <= starts; start++)
      await withTempDirectory(run.directory, (directory) =>
        measureNewStores(inTurnOrder(contenders, start), directory, options, addRates),
      );
    const lines = [...rows].map(([label, rates]) => lineOf(label, rates));
    run.print(alignColumns([["per second", ...contenders.map(({ name }) => name)], ...lines]));
    run.footnote(
      `${n} keys and one caller; geometric means of ${starts} starts with ${rounds} alternating rounds each`,
      "in parentheses: Everwrite's figure divided by that store's",
      "every store syncs a write before it acknowledges it, in a cluster on two of three nodes",
    );
  },
});

async function measureNewStores(
  contenders: readonly Contender[],
  directory: string,
  { names, n, rounds, turnMs, isCluster }: Options,
  addRates: AddRates,
): Promise<void> {
  await using cleanup = new Cleanup();
  const sides: Side[] = [];
  for (const { name, start } of contenders) {
    mkdirSync(join(directory, name));
    sides.push({ name, ...(await start(join(directory, name), cleanup)) });
  }
  const children = sides.map(({ address }) => {
    const task: BulkTask = { address, n, seconds: turnMs / 1000 };
    const child = forkCallable<BulkCalls>({ script: "bulk-child", task });
    cleanup.defer(child.close);
    return child;
  });
  // The stores fill at the same time. A cluster that idles while another fills is slower afterwards.
  const callEach = (name: "open" | "fill" | "close"): Promise<unknown> =>
    Promise.all(children.map((child) => child.call(name)));
  const addRow = (label: string, rates: readonly (readonly (number | undefined)[])[]): void =>
    addRates(label, new Map(sides.map(({ name }, at) => [name, rates[at]!])));
  await callEach("open");
  for (const name of workloadNames.filter((one) => names.includes(one))) {
    const { unit, ...workload } = workloads[name];
    const measure = (child: CallableChild<BulkCalls>) => child.call("run", name);
    if (name !== "load") await callEach("fill");
    if (!("isLong" in workload)) await alternate(children, 1, measure);
    addRow(`${name} (${unit})`, await alternate(children, rounds, measure));
  }
  const commands = isCluster ? [] : fileCommandNames.filter((one) => names.includes(one));
  if (commands.length > 0) await callEach("fill");
  await callEach("close");
  for (const name of commands) {
    const measure = async ({ files }: Side) => files && runFileCommand(name, files, n);
    addRow(`${name} (keys)`, await alternate(sides, rounds, measure));
  }
}

function contendersOf({ baseline, isCluster, hasPeers }: Options, run: Run): Contender[] {
  const contenders = [everwrite("everwrite", currentBuild, isCluster)];
  if (baseline !== undefined) contenders.push(everwrite("baseline", baseline, isCluster));
  if (hasPeers && !isCluster) contenders.push(sqlite);
  else if (hasPeers && installPeers([etcdRequirements], run).length > 0) contenders.push(etcd);
  return contenders;
}

function everwrite(name: string, build: EverwriteBuild, isCluster: boolean): Contender {
  const { clientUrl: url, kvctlPath } = build;
  return {
    name,
    async start(directory, cleanup) {
      let location = join(directory, "db");
      if (isCluster) {
        const cluster = await spawnBenchCluster({ directory, build, nodes: 3, durability: "sync" });
        cleanup.defer(cluster.stop);
        location = `everwrite://${cluster.endpoints.join()}`;
      }
      const files = { kvctlPath, url, location, directory };
      return { address: { kind: "everwrite", url, location }, files };
    },
  };
}

const sqlite: Contender = {
  name: "sqlite",
  start: async (directory) => ({ address: { kind: "sqlite", path: join(directory, "db") } }),
};

const etcd: Contender = {
  name: "etcd",
  async start(directory, cleanup) {
    const { endpoints, stop } = await startEtcd(directory);
    cleanup.defer(stop);
    return { address: { kind: "etcd", endpoints } };
  },
};
