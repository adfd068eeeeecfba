/**
 * One randomized run: start a cluster and clients, inject faults, heal them and check the
 * invariants. The same options reproduce the run byte for byte.
 */
import { seededRandom } from "../../src/core/base/random.ts";
import { SimCluster } from "./cluster.ts";
import { converge } from "./convergence.ts";
import { withDeterminismGuard } from "./determinism-guard.ts";
import { DiskLossBudget } from "./disk-loss-budget.ts";
import { selectFaultKinds, selectNetworkConditions } from "./faults/catalog.ts";
import { healAndSettle, runWithFaults } from "./faults/schedule.ts";
import { checkHistory, type ObservedWrite } from "./history-checker.ts";
import { describeRing } from "./inspect.ts";
import { Operator } from "./operator.ts";
import { EventLimit } from "./timeline.ts";
import { SimClient } from "./workload.ts";

export interface RunOptions {
  readonly seed: number;
  /** Nodes in a single data centre. Default: 5, or two data centres of 3 for every third seed. */
  readonly nodes?: number | undefined;
  /** Duration of the fault phase. */
  readonly seconds?: number | undefined;
  readonly clients?: number | undefined;
  /** Names of disabled fault kinds. */
  readonly without?: readonly string[] | undefined;
  /** Names of the faults to inject, such as `crash 3`. Default: all. */
  readonly script?: readonly string[] | undefined;
  /** Stops after this many events and keeps the last trace lines. */
  readonly eventsMax?: number | undefined;
}

export interface SimResult {
  readonly world: SimCluster;
  readonly history: readonly ObservedWrite[];
  readonly clients: readonly SimClient[];
  /** Names of the faults that took effect. */
  readonly struck: readonly string[];
  /** Whether the run may destroy all acknowledged copies of a write. */
  readonly isBeyond: boolean;
  /** Duration of the convergence phase. */
  readonly convergedMs: number | undefined;
  /** The fault log and final ring state, as text. */
  readonly story: string;
  readonly wrongs: readonly string[];
}

export const secondsDefault = 20;
/** Without faults, ten clients send about 50 operations per second. */
const clientsDefault = 10;

const keys = ["a", "b", "c", "d", "e", "f", "g", "h"];
const pauseMsMax = 250;
/** Shorter than in scripted scenarios, to explore more interleavings. */
const tickMs = 25;
const settleMs = 2_000;
/** Frequent GC rounds, so that some tombstones are collected during the fault phase. */
const fastGc = { intervalMs: 2_000, retryMs: 500, restMs: 10_000, looseAgainMs: 300 };
const memtableSizes = [8 << 10, 64 << 10, 256 << 10];
/** Violations that are expected in a run that allows data loss. */
const dataLossPattern = /was acknowledged, and is lost$|was superseded, and came back$/;

export async function runSeed(options: RunOptions): Promise<SimResult> {
  const world = createCluster(options);
  world.timeline.eventsMax = options.eventsMax ?? Number.POSITIVE_INFINITY;
  world.trace.keepsLines = options.eventsMax !== undefined;
  await world.prepare();
  return withDeterminismGuard(() => simulate(world, options));
}

async function simulate(world: SimCluster, options: RunOptions): Promise<SimResult> {
  const { seed, seconds = secondsDefault, without = [], script } = options;
  const operator = new Operator(new DiskLossBudget({ isBeyond: seed % 5 === 4 }));
  const { isBeyond } = operator.atlas;
  const history: ObservedWrite[] = [];
  const clients: SimClient[] = [];
  const [done, struck, wrongs]: [string[], string[], string[]] = [[], [], []];
  let convergedMs: number | undefined;
  try {
    await world.start();
    world.network.recordsFrames = true;
    world.network.weather = selectNetworkConditions({ seed, without });
    world.network.farWeather = { ...world.network.weather, delayMsMin: 40, delayMsMax: 120 };
    clients.push(...startClients(world, options, history));
    const kinds = selectFaultKinds({ seed, without }, operator);
    await runWithFaults(world, { seed, ms: seconds * 1_000, kinds, done, struck, script });
    await healAndSettle(world, settleMs, (id) => operator.start(world, id));
    if (!(await operator.finish(world))) wrongs.push("the ring did not stabilize");
    else {
      const converged = await converge(world, keys);
      convergedMs = converged.tookMs;
      const isApplied = (operation: string): boolean => world.watch.replies.isApplied(operation);
      const found = checkHistory(history, converged.held, isApplied);
      wrongs.push(
        ...converged.wrongs,
        ...found.filter((wrong) => !isBeyond || !dataLossPattern.test(wrong)),
      );
    }
  } catch (error) {
    if (!(error instanceof EventLimit)) wrongs.push(formatError(error));
  }
  wrongs.push(...world.watch.wrongs, ...clients.flatMap((client) => client.wrongs));
  const story = [`SEED=${seed}`, ...done, describeRing(world)].join("\n");
  return { world, history, clients, struck, isBeyond, convergedMs, story, wrongs };
}

function createCluster({ seed, nodes }: RunOptions): SimCluster {
  const memtableBytes = memtableSizes[seed % memtableSizes.length] ?? 8 << 10;
  const disk = { diskMsMax: 5, memtableBytes, tickMs };
  const more = { ...disk, ...(seed % 4 < 2 ? { cleanup: fastGc } : {}) };
  if (nodes !== undefined || seed % 3 !== 0)
    return new SimCluster({ seed, nodes: nodes ?? 5, ...more });
  return new SimCluster({ seed, nodes: 6, dcOf: (id) => (id <= 3 ? "west" : "east"), ...more });
}

/** Starts closed-loop clients that run until the fault phase ends. */
function startClients(
  world: SimCluster,
  { seed, clients = clientsDefault, seconds = secondsDefault }: RunOptions,
  history: ObservedWrite[],
): readonly SimClient[] {
  const until = world.timeline.now + seconds * 1_000;
  return Array.from({ length: clients }, (_, i) => {
    const random = seededRandom(seed * 100 + i);
    const name = String.fromCharCode("u".charCodeAt(0) - i);
    const client = new SimClient({ world, random, keys, history, name, deadlineMs: 600 });
    const loop = async (): Promise<void> => {
      while (world.timeline.now < until) {
        await client.step();
        await world.pause(5 + random.below(pauseMsMax));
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
