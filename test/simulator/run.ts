/**
 * One randomized run: start a cluster and clients, inject faults, heal them and check the
 * invariants. The same options reproduce the run byte for byte.
 */
import { seededRandom } from "../../src/core/base/random.ts";
import { ClientNetwork } from "./client/client-network.ts";
import { RealClients } from "./client/real-clients.ts";
import { SimCluster } from "./cluster.ts";
import { CounterWorkload } from "./consistent/counters.ts";
import { leanClusterOptions, leanFaultKinds, unblockGc } from "./consistent/lean-run.ts";
import type { Call } from "./consistent/model.ts";
import { ConsistentWorkload } from "./consistent/workload.ts";
import { converge } from "./convergence.ts";
import { withDeterminismGuard } from "./determinism-guard.ts";
import { DiskLossBudget } from "./disk-loss-budget.ts";
import { selectFaultKinds, selectNetworkConditions } from "./faults/catalog.ts";
import { healAndSettle, runWithFaults } from "./faults/schedule.ts";
import { checkHistory, type ObservedWrite } from "./history-checker.ts";
import { idleForDays } from "./idle.ts";
import { describeRing } from "./inspect.ts";
import { Operator } from "./operator.ts";
import { EventLimit } from "./timeline.ts";
import { SimClient } from "./workload.ts";

export interface RunOptions {
  readonly seed: number;
  /**
   * Number of nodes, all in one data centre. Default: 5, except that every third seed uses two data
   * centres with 3 nodes each.
   */
  readonly nodes?: number | undefined;
  /** Duration of the fault phase. */
  readonly seconds?: number | undefined;
  readonly clients?: number | undefined;
  /** Limits the clients to single gets, puts and deletes, without sets, bursts or real clients. */
  readonly basicWorkload?: boolean | undefined;
  /** Runs only consistent keys and counters, on a smaller cluster (consistent/lean-run.ts). */
  readonly consistent?: boolean | undefined;
  /** Days without requests between convergence and the final checks. Default: 0. */
  readonly idleDays?: number | undefined;
  /** Names of disabled fault kinds. */
  readonly without?: readonly string[] | undefined;
  /**
   * Names of the faults to inject. A name is a fault kind and a sequence number, such as `crash 3`.
   * Default: all.
   */
  readonly script?: readonly string[] | undefined;
  /** Stops after this many events and keeps the last trace lines. */
  readonly eventsMax?: number | undefined;
}

export interface SimResult {
  readonly cluster: SimCluster;
  readonly history: readonly ObservedWrite[];
  readonly clients: readonly SimClient[];
  /** The number of steps that the real clients finished during the fault phase. */
  readonly realClientSteps: number;
  /** The histories of the consistent keys. They are not checked if the run allows data loss. */
  readonly consistentHistories: readonly (readonly Call[])[];
  /** Names of the faults that took effect. */
  readonly injected: readonly string[];
  /** Whether the run may destroy all acknowledged copies of a write. */
  readonly allowsDataLoss: boolean;
  /** Time that the replicas took to converge, or undefined if they did not converge. */
  readonly convergedMs: number | undefined;
  /** The fault log and final ring state, as text. */
  readonly report: string;
  readonly violations: readonly string[];
}

export const secondsDefault = 20;
const clientsDefault = 10;

const keys = ["a", "b", "c", "d", "e", "f", "g", "h"];
const pauseMsMax = 250;
/** Timer tick interval. It is shorter than in scripted scenarios, to explore more interleavings. */
const tickMs = 25;
const settleMs = 2_000;
/** Frequent GC rounds, so that some tombstones are collected during the fault phase. */
const fastGc = { intervalMs: 2_000, retryMs: 500, restMs: 10_000, looseAgainMs: 300 };
const memtableSizes = [8 << 10, 64 << 10, 256 << 10];
/** Violations that are expected in a run that allows data loss. */
const dataLossPattern = /was acknowledged but lost$|was superseded but reappeared$/;

export async function runSeed(options: RunOptions): Promise<SimResult> {
  const cluster = createCluster(options);
  cluster.timeline.eventsMax = options.eventsMax ?? Number.POSITIVE_INFINITY;
  cluster.trace.keepsLines = options.eventsMax !== undefined;
  await cluster.prepare();
  return withDeterminismGuard(() => {
    if (options.basicWorkload || options.consistent) return simulate(cluster, options);
    const network = new ClientNetwork(cluster, options.seed);
    return network.run(() => simulate(cluster, options, new RealClients(network, options.seed)));
  });
}

async function simulate(
  cluster: SimCluster,
  options: RunOptions,
  realClients?: RealClients,
): Promise<SimResult> {
  const { seed, seconds = secondsDefault, without = [], script, idleDays = 0 } = options;
  const isLean = options.consistent === true;
  const operator = new Operator(
    new DiskLossBudget({ allowsDataLoss: isLean ? seed % 25 === 24 : seed % 5 === 4 }),
  );
  const consistent = new ConsistentWorkload(cluster, seed);
  const counters = new CounterWorkload(cluster, seed);
  const { allowsDataLoss } = operator.lossBudget;
  const history: ObservedWrite[] = [];
  const clients: SimClient[] = [];
  const [faultLog, injected, violations]: [string[], string[], string[]] = [[], [], []];
  let convergedMs: number | undefined;
  try {
    await cluster.start();
    if (!options.basicWorkload) await consistent.prepare();
    await realClients?.prepare(consistent);
    cluster.network.recordsFrames = true;
    cluster.network.conditions = selectNetworkConditions({ seed, without });
    if (isLean && seed % 2 === 0)
      cluster.network.conditions = { ...cluster.network.conditions, delayMsMax: 8, loss: 0.005 };
    cluster.network.crossDcConditions = {
      ...cluster.network.conditions,
      delayMsMin: 40,
      delayMsMax: 120,
    };
    if (!isLean) clients.push(...startClients(cluster, options, history));
    if (!options.basicWorkload) {
      consistent.start(isLean ? (options.clients ?? 5) : 2, seconds * 1_000);
      // With durability "os", ordinary writes do not survive every power cut.
      if (!isLean || leanClusterOptions(seed, options.nodes).durability === "sync")
        counters.start(2, seconds * 1_000);
    }
    realClients?.start(seconds * 1_000);
    const kinds = (isLean ? leanFaultKinds : selectFaultKinds)({ seed, without }, operator);
    await runWithFaults(cluster, { seed, ms: seconds * 1_000, kinds, faultLog, injected, script });
    consistent.recorder.measureClocks();
    await healAndSettle(cluster, isLean ? 0 : settleMs, (id) => operator.start(cluster, id));
    if (isLean) await unblockGc(cluster);
    await realClients?.finish();
    if (!(await operator.finish(cluster))) violations.push("the ring did not stabilize");
    else {
      const allKeys = new Set([...(isLean ? [] : keys), ...history.map(({ key }) => key)]);
      violations.push(...(await consistent.deleteAll()));
      if (isLean) violations.push(...(await consistent.awaitCollection()));
      let converged = await converge(cluster, [...allKeys]);
      convergedMs = converged.tookMs;
      if (idleDays > 0 && converged.violations.length === 0) {
        await idleForDays(cluster, idleDays);
        converged = await converge(cluster, [...allKeys]);
      }
      if (!allowsDataLoss) await realClients?.verify();
      if (!allowsDataLoss) violations.push(...(await counters.verify()));
      const isApplied = (operation: string): boolean =>
        cluster.monitor.replies.isApplied(operation);
      const writes = history.map((write) => cluster.monitor.sets.withSupersededValues(write));
      const found = checkHistory(writes, converged.replicas, isApplied);
      violations.push(
        ...converged.violations,
        ...found.filter((violation) => !allowsDataLoss || !dataLossPattern.test(violation)),
      );
    }
  } catch (error) {
    if (!(error instanceof EventLimit)) violations.push(formatError(error));
  }
  violations.push(...cluster.monitor.violations, ...clients.flatMap((client) => client.violations));
  if (!allowsDataLoss) violations.push(...new Set(realClients?.violations));
  if (!allowsDataLoss) violations.push(...consistent.recorder.check());
  const realClientSteps = realClients?.steps ?? 0;
  const report = [`SEED=${seed}`, ...faultLog, describeRing(cluster)].join("\n");
  return {
    cluster,
    history,
    clients,
    realClientSteps,
    consistentHistories: [...consistent.recorder.histories.values()],
    injected,
    allowsDataLoss,
    convergedMs,
    report,
    violations,
  };
}

function createCluster({ seed, nodes, consistent }: RunOptions): SimCluster {
  if (consistent) return new SimCluster(leanClusterOptions(seed, nodes));
  const memtableBytes = memtableSizes[seed % memtableSizes.length] ?? 8 << 10;
  const disk = { diskMsMax: 5, memtableBytes, tickMs };
  const overrides = { ...disk, ...(seed % 4 < 2 ? { gcTuning: fastGc } : {}) };
  if (nodes !== undefined || seed % 3 !== 0)
    return new SimCluster({ seed, nodes: nodes ?? 5, ...overrides });
  return new SimCluster({
    seed,
    nodes: 6,
    dcOf: (id) => (id <= 3 ? "west" : "east"),
    ...overrides,
  });
}

/** Starts closed-loop clients that run until the fault phase ends. */
function startClients(
  cluster: SimCluster,
  { seed, clients = clientsDefault, seconds = secondsDefault, basicWorkload }: RunOptions,
  history: ObservedWrite[],
): readonly SimClient[] {
  const until = cluster.timeline.now + seconds * 1_000;
  return Array.from({ length: clients }, (_, i) => {
    const random = seededRandom(seed * 100 + i);
    const name = String.fromCharCode("u".charCodeAt(0) - i);
    const client = new SimClient({ cluster, random, keys, history, name, deadlineMs: 600 });
    const loop = async (): Promise<void> => {
      while (cluster.timeline.now < until) {
        await (basicWorkload ? client.step() : client.mixedStep());
        await cluster.pause(5 + random.below(pauseMsMax));
      }
    };
    void loop();
    return client;
  });
}

/** Formats an error with its stack and causes. */
function formatError(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  const cause = error.cause === undefined ? "" : `, caused by ${formatError(error.cause)}`;
  return `${error.stack ?? error.message}${cause}`;
}
