/** `bench bulk`: measures calls on many keys and on large values, in a directory of `open` or on three nodes. */

import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { spawnBenchCluster } from "../cluster/nodes.ts";
import { etcdRequirements, startEtcd } from "../cluster/stores/etcd.ts";
import { baselineOption, currentBuild, type EverwriteBuild } from "../lib/builds.ts";
import { type CallableChild, forkCallable } from "../lib/child-calls.ts";
import { Cleanup } from "../lib/cleanup.ts";
import { integer, type OptionsOf, operands, option, roundsOption, toggle } from "../lib/options.ts";
import { alignColumns } from "../report/table.ts";
import { defineBenchmark, type Run } from "../runner/benchmark.ts";
import { installPeers } from "../runner/peers.ts";
import { alternate, medianCells } from "../runner/rounds.ts";
import type { BulkCalls, BulkTask } from "./bulk-child.ts";
import { type FileTarget, fileCommandNames, runFileCommand } from "./file-commands.ts";
import type { StoreAddress } from "./stores.ts";
import { type WorkloadName, workloads } from "./workloads.ts";

const workloadNames = Object.keys(workloads) as WorkloadName[];

const parameters = {
  names: operands("[workloads...]", "workloads to run", [...workloadNames, ...fileCommandNames]),
  isCluster: toggle("--cluster", "measure three nodes beside etcd, without the kvctl workloads"),
  n: option("--n <count>", "number of keys", integer(2_000, 10_000_000), "200000"),
  rounds: roundsOption(3),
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

export const bulkBenchmark = defineBenchmark({
  name: "bulk",
  summary: "measure scans, counts, batches, queues and imports, beside SQLite or etcd",
  parameters,
  async measure(options, run) {
    const { names, n, rounds, turnMs, isCluster } = options;
    await using cleanup = new Cleanup();
    const sides = await startSides(options, run, cleanup);
    const children = sides.map(({ address }) => {
      const task: BulkTask = { address, n, seconds: turnMs / 1000 };
      const child = forkCallable<BulkCalls>({ script: "bulk-child", task });
      cleanup.defer(child.close);
      return child;
    });
    const callEach = async (name: "open" | "fill" | "close"): Promise<void> => {
      for (const child of children) await child.call(name);
    };
    const lines = [["per second", ...sides.map(({ name }) => name)]];
    const addLine = (label: string, rates: readonly (readonly (number | undefined)[])[]): void => {
      lines.push([
        label,
        ...medianCells(rates.map((all) => all.filter((one) => one !== undefined))),
      ]);
      run.step(lines.at(-1)!.join("  "));
    };
    await callEach("open");
    for (const name of workloadNames.filter((one) => names.includes(one))) {
      const { unit, ...workload } = workloads[name];
      const measure = (child: CallableChild<BulkCalls>) => child.call("run", name);
      if (name !== "load") await callEach("fill");
      if (!("isLong" in workload)) await alternate(children, 1, measure);
      addLine(`${name} (${unit})`, await alternate(children, rounds, measure));
    }
    const commands = isCluster ? [] : fileCommandNames.filter((one) => names.includes(one));
    if (commands.length > 0) await callEach("fill");
    await callEach("close");
    for (const name of commands) {
      const measure = async ({ files }: Side) => files && runFileCommand(name, files, n);
      addLine(`${name} (keys)`, await alternate(sides, rounds, measure));
    }
    run.print(alignColumns(lines));
    run.footnote(
      `${n} keys and one caller; medians of ${rounds} alternating rounds`,
      "in parentheses: Everwrite's figure divided by that store's",
      "every store syncs a write before it acknowledges it, in a cluster on two of three nodes",
    );
  },
});

async function startSides(options: Options, run: Run, cleanup: Cleanup): Promise<Side[]> {
  const { baseline, isCluster, hasPeers } = options;
  const directoryOf = (name: string): string => {
    mkdirSync(join(run.directory, name));
    return join(run.directory, name);
  };
  const startBuild = async (name: string, build: EverwriteBuild): Promise<Side> => {
    const [{ clientUrl: url, kvctlPath }, directory] = [build, directoryOf(name)];
    let location = join(directory, "db");
    if (isCluster) {
      const cluster = await spawnBenchCluster({ directory, build, nodes: 3, durability: "sync" });
      cleanup.defer(cluster.stop);
      location = `everwrite://${cluster.endpoints.join()}`;
    }
    const files = { kvctlPath, url, location, directory };
    return { name, address: { kind: "everwrite", url, location }, files };
  };
  const sides = [await startBuild("everwrite", currentBuild)];
  if (baseline !== undefined) sides.push(await startBuild("baseline", baseline));
  if (hasPeers && !isCluster) {
    const path = join(directoryOf("sqlite"), "db");
    sides.push({ name: "sqlite", address: { kind: "sqlite", path } });
  } else if (hasPeers && installPeers([etcdRequirements], run).length > 0) {
    const { endpoints, stop } = await startEtcd(directoryOf("etcd"));
    cleanup.defer(stop);
    sides.push({ name: "etcd", address: { kind: "etcd", endpoints } });
  }
  return sides;
}
