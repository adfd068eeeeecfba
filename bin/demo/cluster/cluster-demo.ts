/**
 * The cluster demo: starts node processes, imports data, kills one node under load, restarts it and
 * compares all replicas. Exits 0 only if every check passes. On exit it kills the nodes and, unless
 * --keep is set, deletes their directories.
 */
import { join } from "node:path";
import type { Client } from "../../../src/client/api.ts";
import { connect } from "../../../src/client/client.ts";
import type { RingState, Status } from "../../../src/index.ts";
import { parseIntegerOption } from "../../lib/arguments.ts";
import { isConverged } from "../../lib/cluster-health.ts";
import type { Invocation } from "../../lib/command.ts";
import { CommandError, exitCodes } from "../../lib/exit.ts";
import { makeTempDirectory } from "../../lib/files.ts";
import { count, duration, plural, rate } from "../../lib/units.ts";
import { type City, loadCities, parseRecordCount } from "../cities.ts";
import { createDemoReporter, type DemoReporter } from "../reporter.ts";
import { type DashboardState, startDashboard } from "./dashboard.ts";
import {
  type ExpectedValues,
  importAll,
  type LoadStats,
  newLoadStats,
  readAll,
  runMixedLoad,
} from "./load.ts";
import { NodeProcess } from "./node-process.ts";
import { compareReplicas, exportReplica } from "./replicas.ts";

const replicaCount = 3;
const nodesMax = 9;
const writesWithoutNodeMax = 20_000;
const pollMs = 200;
const convergenceTimeoutMs = 60_000;

export async function clusterDemo(invocation: Invocation): Promise<number> {
  const { output, options } = invocation;
  const length = parseIntegerOption(options, "nodes", {
    min: replicaCount,
    max: nodesMax,
    defaultValue: replicaCount,
  });
  const records = parseRecordCount(options);
  const scratch = makeTempDirectory();
  const nodes = Array.from({ length }, (_, i) => new NodeProcess(join(scratch.path, `n${i + 1}`)));
  const keep = options["keep"] === true;
  const cleanUp = (): void => {
    for (const node of nodes) node.killWithoutWaiting();
    if (!keep) scratch.remove();
  };
  // The SIGINT handler calls process.exit, which skips the finally block.
  process.on("exit", cleanUp);
  process.once("SIGTERM", () => process.exit(exitCodes.interrupted));
  const reporter = createDemoReporter(output);
  const dashboard: DashboardState = {
    phase: "",
    progress: undefined,
    stats: newLoadStats(),
    previousTotals: { writes: 0, reads: 0 },
    ring: undefined,
    status: undefined,
  };
  const started = performance.now();
  const screen = startDashboard(output, dashboard);
  try {
    await new ClusterDemo({ reporter, dashboard, nodes, records }).run();
    screen.stop();
    await reporter.end(Math.round(performance.now() - started));
    if (keep) output.note(`kept the data directories in ${scratch.path}`);
    return reporter.failures.length === 0 ? exitCodes.ok : exitCodes.failure;
  } finally {
    screen.stop();
    for (const node of nodes) await node.kill();
    process.off("exit", cleanUp);
    cleanUp();
  }
}

class ClusterDemo {
  readonly #reporter: DemoReporter;
  readonly #dashboard: DashboardState;
  readonly #nodes: readonly NodeProcess[];
  readonly #records: number;
  readonly #expected: ExpectedValues = new Map();

  constructor(deps: {
    readonly reporter: DemoReporter;
    readonly dashboard: DashboardState;
    readonly nodes: readonly NodeProcess[];
    readonly records: number;
  }) {
    this.#reporter = deps.reporter;
    this.#dashboard = deps.dashboard;
    this.#nodes = deps.nodes;
    this.#records = deps.records;
  }

  async run(): Promise<void> {
    await this.#reporter.info(
      `Everwrite cluster demo: ${this.#nodes.length} node processes, ${replicaCount} replicas ` +
        "per record, no leader.",
    );
    const { cities: all, note } = await loadCities();
    if (note !== undefined) await this.#reporter.info(note);
    const cities = all.slice(0, this.#records);
    await this.#start();
    const [first, second] = this.#nodes as [NodeProcess, NodeProcess];
    const last = this.#nodes.at(-1) as NodeProcess;
    await using client = await connect(first.address, { routing: "any" });
    const poller = this.#startPolling(client);
    try {
      await this.#import(client, cities);
      await this.#read(second);
      await this.#killUnderLoad(last, cities);
      await this.#restartNode(client, last);
    } finally {
      await poller.stop();
    }
    await this.#compareReplicas();
  }

  async #start(): Promise<void> {
    this.#dashboard.phase = "starting";
    const started = performance.now();
    const [first, ...others] = this.#nodes as [NodeProcess, ...NodeProcess[]];
    await first.start(undefined);
    await Promise.all(others.map((node) => node.start(first.address)));
    await using client = await connect(first.address);
    const isReady = await this.#waitUntil(client, ({ nodes, transfers, underReplicated }) => {
      return nodes.length === this.#nodes.length && transfers === 0 && underReplicated === 0;
    });
    const ms = performance.now() - started;
    await this.#reporter.check(isReady, {
      name: "started",
      successText: `${this.#nodes.length} nodes with ${this.#partitionsText()} in ${duration(ms)}`,
      failureText: `the cluster has not formed after ${duration(ms)}`,
    });
  }

  async #import(client: Client, cities: readonly City[]) {
    const stats = this.#beginPhase("importing through node 1", (now) => now.writes / cities.length);
    const started = performance.now();
    await importAll(client, cities, { expected: this.#expected, stats });
    const ms = performance.now() - started;
    await this.#reporter.check(stats.writes === cities.length, {
      name: "imported",
      successText:
        `${plural(stats.writes, "record")} through node 1 in ${duration(ms)}, ` +
        rate(stats.writes, ms),
      failureText:
        `only ${count(stats.writes)} of ${count(cities.length)}; ` + stats.errorSamples.join("; "),
    });
  }

  async #read(node: NodeProcess): Promise<void> {
    const total = this.#expected.size;
    const stats = this.#beginPhase(
      "reading all records through node 2",
      (now) => now.reads / total,
    );
    await using client = await connect(node.address, { routing: "any" });
    const started = performance.now();
    await readAll(client, this.#expected, stats);
    const ms = performance.now() - started;
    await this.#reporter.check(stats.reads === total && stats.mismatches + stats.errors === 0, {
      name: "read",
      successText: `and verified all records through node 2 in ${duration(ms)}, ${rate(total, ms)}`,
      failureText:
        `${count(stats.mismatches)} wrong, ${count(stats.errors)} failed; ` +
        stats.errorSamples.join("; "),
    });
  }

  /** Kills the node after 5% of the writes, and finishes the workload without it. */
  async #killUnderLoad(node: NodeProcess, cities: readonly City[]) {
    const total = Math.min(writesWithoutNodeMax, cities.length);
    const stats = this.#beginPhase("writing with one node down", (now) => now.writes / total);
    await using client = await connect(this.#nodes.map(({ address }) => address));
    const started = performance.now();
    const expected = this.#expected;
    const load = runMixedLoad(client, cities, { expected, stats, count: total });
    while (stats.writes < total / 20 && stats.errors === 0) await sleep(1);
    const before = stats.writes;
    await node.kill();
    await load;
    const ms = performance.now() - started;
    const passed =
      stats.errors + stats.mismatches === 0 && stats.writes === total && before < total;
    await this.#reporter.check(passed, {
      name: "kill -9",
      successText:
        `one node under load: ${count(stats.writes)} writes and ${count(stats.reads)} reads, ` +
        `no errors, in ${duration(ms)}`,
      failureText:
        `${count(stats.errors)} failed, ${count(stats.mismatches)} wrong; ` +
        stats.errorSamples.join("; "),
    });
  }

  async #restartNode(client: Client, node: NodeProcess): Promise<void> {
    const hints = (await fetchStatus(client)).hintsPending;
    this.#beginPhase("restarting the node and delivering hints", undefined);
    const started = performance.now();
    await node.start(undefined);
    const isReady = await this.#waitUntil(client, isConverged);
    const ms = performance.now() - started;
    await this.#reporter.check(isReady, {
      name: "back",
      successText:
        `node restarted: ${plural(hints, "hint")} delivered and all Merkle roots match ` +
        `after ${duration(ms)}`,
      failureText: `not converged after ${duration(ms)}: ${JSON.stringify(this.#dashboard.status)}`,
    });
  }

  async #compareReplicas(): Promise<void> {
    this.#beginPhase("stopping all nodes and comparing their data", undefined);
    const codes = await Promise.all(this.#nodes.map((node) => node.stop()));
    await this.#reporter.check(
      codes.every((code) => code === 0),
      {
        name: "stopped",
        successText: "all nodes shut down cleanly with exit code 0",
        failureText: `exit codes ${codes.join(", ")}`,
      },
    );
    const replicas = await Promise.all(
      this.#nodes.map(({ directory }) => exportReplica(directory)),
    );
    const { unequal, wrong, keys } = compareReplicas(replicas, {
      copies: replicaCount,
      expected: this.#expected,
    });
    const digests = new Set(replicas.map(({ digest }) => digest.slice(0, 16)));
    const same =
      this.#nodes.length === replicaCount
        ? `byte for byte, SHA-256 ${[...digests].join()}…`
        : `each on exactly ${replicaCount} nodes, byte for byte`;
    const isSame = this.#nodes.length > replicaCount || digests.size === 1;
    await this.#reporter.check(isSame && unequal === 0 && wrong === 0 && keys > 0, {
      name: "compared",
      successText: `${count(keys)} keys have identical values and versions: ${same}`,
      failureText: `${plural(unequal, "key")} inconsistent, ${count(wrong)} missing or wrong`,
    });
  }

  #beginPhase(phase: string, progress: ((now: LoadStats) => number) | undefined): LoadStats {
    const { stats: before, previousTotals } = this.#dashboard;
    const stats = newLoadStats();
    this.#dashboard.previousTotals = {
      writes: previousTotals.writes + before.writes,
      reads: previousTotals.reads + before.reads,
    };
    this.#dashboard.stats = stats;
    this.#dashboard.phase = phase;
    this.#dashboard.progress = progress === undefined ? undefined : () => progress(stats);
    return stats;
  }

  /** Polls the ring and cluster status for the dashboard. */
  #startPolling(client: Client): { stop(): Promise<void> } {
    let isStopped = false;
    const run = async (): Promise<void> => {
      while (!isStopped) {
        await this.#refreshStatus(client).catch(() => {});
        await sleep(pollMs);
      }
    };
    const running = run();
    return {
      stop: () => {
        isStopped = true;
        return running;
      },
    };
  }

  async #refreshStatus(client: Client): Promise<Status> {
    this.#dashboard.ring = (await client.admin("ring")) as RingState;
    const status = await fetchStatus(client);
    this.#dashboard.status = status;
    return status;
  }

  /** Returns false on timeout. */
  async #waitUntil(client: Client, predicate: (status: Status) => boolean): Promise<boolean> {
    const deadline = performance.now() + convergenceTimeoutMs;
    while (performance.now() < deadline) {
      try {
        if (predicate(await this.#refreshStatus(client))) return true;
      } catch (error) {
        if (error instanceof CommandError) throw error;
      }
      await sleep(pollMs / 2);
    }
    return false;
  }

  #partitionsText(): string {
    return plural(this.#dashboard.ring?.owners.length ?? 0, "partition");
  }
}

async function fetchStatus(client: Client): Promise<Status> {
  return (await client.admin("status")) as Status;
}

function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
