/**
 * The cluster demo: starts node processes, imports data, and kills and restarts one node under load,
 * with a watcher. It then does the same to the leader of a consistent counter, during transactions,
 * and compares all replicas. Last, it changes a cart on both sides of a partition.
 * Exits 0 only if every check passes. On exit it kills the nodes and, unless --keep is set, deletes their
 * directories.
 */

import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { Bucket, Client } from "../../../src/client/api.ts";
import { connect } from "../../../src/client/client.ts";
import type { RingState, Status } from "../../../src/index.ts";
import { terminalStopSignals } from "../../../src/process/child-processes.ts";
import { parseIntegerOption } from "../../cli/arguments.ts";
import type { Invocation } from "../../cli/command.ts";
import { exitCodes } from "../../cli/exit.ts";
import { makeTempDirectory } from "../../cli/files.ts";
import { count, duration, plural, rate } from "../../cli/units.ts";
import { isConverged } from "../../cluster/cluster-health.ts";
import { type City, loadCities, parseRecordCount } from "../cities.ts";
import { createDemoReporter, type DemoReporter } from "../reporter.ts";
import { isMerged, runSplitCart } from "../split-cart.ts";
import { expectedSum, transferDuring } from "./accounts.ts";
import { counterKey, describeCounter, isExact, runCounter } from "./counter.ts";
import { type DashboardState, startDashboard } from "./dashboard.ts";
import { type ExpectedValues, type LoadStats, newLoadStats, Workload } from "./load.ts";
import { NodeProcess } from "./node-process.ts";
import { compareReplicas, exportReplica } from "./replicas.ts";
import { countDifferences, WatchedView } from "./watched-view.ts";

const replicaCount = 3;
const nodesMax = 9;
const killPhaseWritesMax = 20_000;
const counterBucket = "counters";
const incrementsMax = 5_000;
const incrementsMin = 500;
const pollIntervalMs = 200;
const convergenceTimeoutMs = 60_000;

export async function clusterDemo(invocation: Invocation): Promise<number> {
  const { output, options } = invocation;
  const length = parseIntegerOption(options, "nodes", replicaCount, nodesMax) ?? replicaCount;
  const records = parseRecordCount(options);
  const scratch = makeTempDirectory();
  const nodes = Array.from({ length }, (_, i) => new NodeProcess(join(scratch.path, `n${i + 1}`)));
  const keep = options["keep"] === true;
  const cleanUp = (): void => {
    for (const node of nodes) void node.kill();
    if (!keep) scratch.remove();
  };
  // Also clean up on exit, because Ctrl-C calls process.exit and skips the finally block below.
  process.on("exit", cleanUp);
  for (const name of terminalStopSignals)
    process.on(name, () => process.exit(exitCodes.interrupted));
  const reporter = createDemoReporter(output);
  const dashboard: DashboardState = {
    phase: "",
    stats: newLoadStats(),
    earlierPhaseTotals: { writes: 0, reads: 0 },
  };
  const stopDashboard = startDashboard(output, dashboard);
  try {
    await new ClusterDemo(reporter, dashboard, nodes).run(records, join(scratch.path, "cart"));
    stopDashboard();
    const exitCode = await reporter.end();
    if (keep) output.note(`kept the data directories in ${scratch.path}`);
    return exitCode;
  } finally {
    stopDashboard();
    for (const node of nodes) await node.kill();
    process.off("exit", cleanUp);
    cleanUp();
  }
}

class ClusterDemo {
  readonly #reporter: DemoReporter;
  readonly #dashboard: DashboardState;
  readonly #nodes: readonly NodeProcess[];
  readonly #expectedValues: ExpectedValues = new Map();

  constructor(reporter: DemoReporter, dashboard: DashboardState, nodes: readonly NodeProcess[]) {
    this.#reporter = reporter;
    this.#dashboard = dashboard;
    this.#nodes = nodes;
  }

  async run(records: number, cartDirectory: string): Promise<void> {
    await this.#reporter.info(
      `Everwrite cluster demo: ${this.#nodes.length} node processes, ${replicaCount} replicas ` +
        "per record.",
    );
    const cities = await loadCities(records, this.#reporter);
    await this.#startCluster();
    const [first, second] = this.#nodes as [NodeProcess, NodeProcess];
    const last = this.#nodes.at(-1) as NodeProcess;
    await using client = await connect(first.address, { routing: "any" });
    const stopPolling = new AbortController();
    const polling = this.#pollStatus(client, stopPolling.signal);
    try {
      await this.#importCities(client, cities);
      await this.#verifyReads(second);
      await this.#watchDuring(last, () => this.#killUnderLoad(last, cities));
      await this.#restartNode(client, last);
      const leader = await this.#killCounterLeader(cities.length);
      await this.#restartCounterLeader(client, leader);
    } finally {
      stopPolling.abort();
      await polling;
    }
    await this.#compareReplicas();
    await this.#splitCart(cartDirectory);
  }

  async #startCluster(): Promise<void> {
    this.#dashboard.phase = "starting";
    const started = performance.now();
    const [first, ...others] = this.#nodes as [NodeProcess, ...NodeProcess[]];
    await first.start();
    await Promise.all(others.map((node) => node.start(first.address)));
    await using client = await connect(first.address);
    const isReady = await this.#waitUntil(client, ({ nodes, transfers, underReplicated }) => {
      return nodes.length === this.#nodes.length && transfers === 0 && underReplicated === 0;
    });
    const ms = performance.now() - started;
    const partitions = plural(this.#dashboard.ring?.owners.length ?? 0, "partition");
    await this.#reporter.check(isReady, "started", {
      pass: `${this.#nodes.length} nodes with ${partitions} in ${duration(ms)}`,
      fail: `the cluster has not formed after ${duration(ms)}`,
    });
  }

  async #importCities(client: Client, cities: readonly City[]) {
    const stats = this.#beginPhase("importing through node 1", (now) => now.writes / cities.length);
    const started = performance.now();
    await new Workload(client, this.#expectedValues, stats).importAll(cities);
    const ms = performance.now() - started;
    const errors = stats.errorSamples.join("; ");
    await this.#reporter.check(stats.writes === cities.length, "imported", {
      pass:
        `${plural(stats.writes, "record")} through node 1 in ${duration(ms)}, ` +
        rate(stats.writes, ms),
      fail: `only ${count(stats.writes)} of ${count(cities.length)} records imported; ${errors}`,
    });
  }

  async #verifyReads(node: NodeProcess): Promise<void> {
    const total = this.#expectedValues.size;
    const stats = this.#beginPhase("reading through node 2", (now) => now.reads / total);
    await using client = await connect(node.address, { routing: "any" });
    const started = performance.now();
    await new Workload(client, this.#expectedValues, stats).readAll();
    const ms = performance.now() - started;
    const passed = stats.reads === total && stats.mismatches + stats.errors === 0;
    await this.#reporter.check(passed, "read", {
      pass: `and verified all records through node 2 in ${duration(ms)}, ${rate(total, ms)}`,
      fail:
        `${count(stats.mismatches)} reads returned a wrong value and ` +
        `${count(stats.errors)} reads failed; ` +
        stats.errorSamples.join("; "),
    });
  }

  /** Watches all keys during `phase`, through a client that is given only the address of `node`. */
  async #watchDuring(node: NodeProcess, phase: () => Promise<void>): Promise<void> {
    await using client = await connect(node.address);
    await using view = new WatchedView(client);
    await view.waitUntil(() => view.isReady, convergenceTimeoutMs);
    const before = new Map(this.#expectedValues);
    await phase();
    const changes = new Map(
      [...this.#expectedValues].filter(([key, value]) => before.get(key) !== value),
    );
    const started = performance.now();
    await view.waitUntil(() => countDifferences(view.values, changes) === 0, convergenceTimeoutMs);
    const ms = performance.now() - started;
    const differences = countDifferences(view.values, changes);
    await this.#reporter.check(differences === 0 && view.failure === undefined, "watched", {
      pass:
        `a watcher has the last value of all ${count(changes.size)} ` +
        `changed keys, ${duration(ms)} after the load`,
      fail:
        view.failure ??
        `the watcher has a missing or wrong value for ${plural(differences, "key")}`,
    });
  }

  /** Kills the node after 5% of the writes, and finishes the workload without it. */
  async #killUnderLoad(node: NodeProcess, cities: readonly City[]) {
    const total = Math.min(killPhaseWritesMax, cities.length);
    const stats = this.#beginPhase("writing with one node down", (now) => now.writes / total);
    await using client = await connect(this.#nodes.map(({ address }) => address));
    const started = performance.now();
    let killed: Promise<unknown> | undefined;
    // Kill from the callback, because a small workload can finish between two polls of a timer.
    await new Workload(client, this.#expectedValues, stats).runMixed(cities, total, () => {
      if (stats.writes >= total / 20) killed ??= node.kill();
    });
    await (killed ?? node.kill());
    const ms = performance.now() - started;
    const passed = stats.errors + stats.mismatches === 0 && stats.writes === total;
    await this.#reporter.check(passed, "kill -9", {
      pass:
        `one node under load: ${count(stats.writes)} writes and ${count(stats.reads)} reads, ` +
        `no errors, in ${duration(ms)}`,
      fail:
        `${count(stats.errors)} requests failed and ` +
        `${count(stats.mismatches)} reads returned a wrong value; ` +
        stats.errorSamples.join("; "),
    });
  }

  /** Kills the leader of a consistent counter after a quarter of the increments. Returns that node. */
  async #killCounterLeader(records: number): Promise<NodeProcess> {
    const total = Math.max(incrementsMin, Math.min(incrementsMax, records));
    const stats = this.#beginPhase("counting in a consistent bucket", (now) => now.writes / total);
    await using client = await connect(this.#nodes.map(({ address }) => address));
    await client.createBucket(counterBucket, { consistent: true });
    const key = { bucket: counterBucket, key: Buffer.from(counterKey).toString("hex") };
    const { owners } = (await client.admin("locate", key)) as { owners: { address: string }[] };
    const leader = this.#nodes.find(({ address }) => address === owners[0]?.address) as NodeProcess;
    const bucket = client.bucket(counterBucket);
    await this.#transferDuring(bucket, async () => {
      let killed: Promise<unknown> | undefined;
      const result = await runCounter(bucket, total, stats, () => {
        if (stats.writes >= total / 4) killed ??= leader.kill();
      });
      await (killed ?? leader.kill());
      this.#expectedValues.set(counterKey, `${result.total}`);
      const hasContinued = result.numbers.length > total / 2;
      await this.#reporter.check(isExact(result) && hasContinued, "counter", {
        pass: `kill -9 of a consistent counter's leader: ${describeCounter(result)}, no number twice`,
        fail: `the consistent counter ${hasContinued ? "is not exact" : "stopped"}: ${describeCounter(result)}`,
      });
    });
    return leader;
  }

  async #transferDuring(bucket: Bucket, phase: () => Promise<void>): Promise<void> {
    const { transfers, sums, balances } = await transferDuring(bucket, phase);
    for (const [key, balance] of balances) this.#expectedValues.set(key, balance);
    const wrong = sums.find((sum) => sum !== expectedSum);
    await this.#reporter.check(wrong === undefined, "atomic", {
      pass:
        `${plural(transfers, "transfer")} among ${balances.size} accounts through that kill: ` +
        `all ${count(sums.length)} reads saw the sum ${count(expectedSum)}`,
      fail: `a read of the accounts saw the sum ${wrong}; expected ${count(expectedSum)}`,
    });
  }

  async #restartNode(client: Client, node: NodeProcess): Promise<void> {
    const hints = (await this.#refreshStatus(client)).hintsPending;
    this.#beginPhase("restarting the node and delivering hints");
    const started = performance.now();
    await node.start();
    const isReady = await this.#waitUntil(client, isConverged);
    const ms = performance.now() - started;
    await this.#reporter.check(isReady, "back", {
      pass:
        `node restarted: ${plural(hints, "hint")} delivered and all Merkle roots match ` +
        `after ${duration(ms)}`,
      fail: `not converged after ${duration(ms)}: ${JSON.stringify(this.#dashboard.status)}`,
    });
  }

  /** The node has an old total on disk, and must not return it when it leads again. */
  async #restartCounterLeader(client: Client, node: NodeProcess): Promise<void> {
    this.#beginPhase("restarting the counter's leader");
    await node.start();
    await this.#waitUntil(client, ({ nodes }) => nodes.every(({ live }) => live));
    await using restarted = await connect(node.address, { routing: "any" });
    const total = (await restarted.bucket(counterBucket).getNumber(counterKey)) ?? 0;
    const expected = Number(this.#expectedValues.get(counterKey));
    const isReady = await this.#waitUntil(client, isConverged);
    await this.#reporter.check(isReady && total === expected, "reread", {
      pass: `the restarted leader reads the same total, ${count(total)}`,
      fail: isReady
        ? `the restarted leader reads ${count(total)}; expected ${count(expected)}`
        : `not converged: ${JSON.stringify(this.#dashboard.status)}`,
    });
  }

  async #compareReplicas(): Promise<void> {
    this.#beginPhase("stopping all nodes and comparing their data");
    const codes = await Promise.all(this.#nodes.map((node) => node.stop()));
    const isClean = codes.every((code) => code === 0);
    await this.#reporter.check(isClean, "stopped", {
      pass: "all nodes shut down cleanly with exit code 0",
      fail: `the nodes exited with codes ${codes.join(", ")}; expected 0`,
    });
    const replicas = await Promise.all(
      this.#nodes.map((node) => exportReplica(node.directory, this.#reporter.output)),
    );
    const { inconsistent, wrong, keys } = compareReplicas(
      replicas,
      replicaCount,
      this.#expectedValues,
    );
    const digests = new Set(replicas.map(({ digest }) => digest.slice(0, 16)));
    const same =
      this.#nodes.length === replicaCount
        ? `byte for byte, SHA-256 ${[...digests].join()}…`
        : `each on exactly ${replicaCount} nodes, byte for byte`;
    const isSame = this.#nodes.length > replicaCount || digests.size === 1;
    await this.#reporter.check(
      isSame && inconsistent === 0 && wrong === 0 && keys > 0,
      "compared",
      {
        pass: `${count(keys)} keys have identical values and versions: ${same}`,
        fail: `${plural(inconsistent, "key")} inconsistent, ${count(wrong)} missing or wrong`,
      },
    );
  }

  /** Uses a cluster of its own, because only the links of nodes in this process can be cut. */
  async #splitCart(directory: string): Promise<void> {
    this.#beginPhase("changing a cart on both sides of a partition");
    this.#dashboard.ring = undefined;
    this.#dashboard.status = undefined;
    const result = await runSplitCart(directory);
    await this.#reporter.check(isMerged(result), "split", {
      pass: `5 new nodes into 3 and 2: one side removed a cart's pen, the other added a lamp; both now read ${JSON.stringify(result.after.phone)}`,
      fail: `the cart is wrong: ${JSON.stringify(result)}`,
    });
  }

  #beginPhase(phase: string, progress?: (now: LoadStats) => number): LoadStats {
    const { stats: before, earlierPhaseTotals } = this.#dashboard;
    const stats = newLoadStats();
    this.#dashboard.earlierPhaseTotals = {
      writes: earlierPhaseTotals.writes + before.writes,
      reads: earlierPhaseTotals.reads + before.reads,
    };
    this.#dashboard.stats = stats;
    this.#dashboard.phase = phase;
    this.#dashboard.progress = progress === undefined ? undefined : () => progress(stats);
    return stats;
  }

  /** Polls the ring and cluster status for the dashboard. */
  async #pollStatus(client: Client, signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      await this.#refreshStatus(client).catch(() => {});
      await sleep(pollIntervalMs);
    }
  }

  async #refreshStatus(client: Client): Promise<Status> {
    this.#dashboard.ring = (await client.admin("ring")) as RingState;
    const status = (await client.admin("status")) as Status;
    this.#dashboard.status = status;
    return status;
  }

  /** Polls the cluster status until `predicate` holds. Returns false on timeout. */
  async #waitUntil(client: Client, predicate: (status: Status) => boolean): Promise<boolean> {
    const deadline = performance.now() + convergenceTimeoutMs;
    while (performance.now() < deadline) {
      const status = await this.#refreshStatus(client).catch(() => undefined);
      if (status !== undefined && predicate(status)) return true;
      await sleep(pollIntervalMs / 2);
    }
    return false;
  }
}
