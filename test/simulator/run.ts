/**
 * One randomized run: start a cluster and clients, inject faults, heal them and check the
 * invariants. The same options reproduce the run byte for byte.
 */
import { seededRandom } from "../../src/core/base/random.ts";
import { Atlas } from "./atlas.ts";
import { findWrongs, type WriteSeen } from "./checks.ts";
import { converge } from "./convergence.ts";
import { describeRing } from "./inspect.ts";
import { kindsOf, weatherOf } from "./kinds.ts";
import { Operator } from "./operator.ts";
import { EventLimit } from "./timeline.ts";
import { guarded } from "./tripwire.ts";
import { makeTrouble, settle } from "./trouble.ts";
import { SimClient } from "./workload.ts";
import { World } from "./world.ts";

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

export interface Outcome {
  readonly world: World;
  readonly history: readonly WriteSeen[];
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

export const secondsUsual = 20;
/** Without faults, ten clients send about 50 operations per second. */
const clientsUsual = 10;

const keys = ["a", "b", "c", "d", "e", "f", "g", "h"];
const pauseMsMax = 250;
/** Shorter than in scripted scenarios, to explore more interleavings. */
const tickMs = 25;
const settleMs = 2_000;
/** Frequent GC rounds, so that some tombstones are collected during the fault phase. */
const quickRounds = { intervalMs: 2_000, retryMs: 500, restMs: 10_000, looseAgainMs: 300 };
const memtables = [8 << 10, 64 << 10, 256 << 10];
/** Violations that are expected in a run that allows data loss. */
const loss = /was acknowledged, and is lost$|was superseded, and came back$/;

export async function runSeed(options: RunOptions): Promise<Outcome> {
  const world = worldOf(options);
  world.timeline.happenedMax = options.eventsMax ?? Number.POSITIVE_INFINITY;
  world.trace.keepsLines = options.eventsMax !== undefined;
  await world.prepare();
  return guarded(() => play(world, options));
}

async function play(world: World, options: RunOptions): Promise<Outcome> {
  const { seed, seconds = secondsUsual, without = [], script } = options;
  const operator = new Operator(new Atlas({ isBeyond: seed % 5 === 4 }));
  const { isBeyond } = operator.atlas;
  const history: WriteSeen[] = [];
  const clients: SimClient[] = [];
  const [done, struck, wrongs]: [string[], string[], string[]] = [[], [], []];
  let convergedMs: number | undefined;
  try {
    await world.start();
    world.network.keepsPast = true;
    world.network.weather = weatherOf({ seed, without });
    world.network.farWeather = { ...world.network.weather, delayMsMin: 40, delayMsMax: 120 };
    clients.push(...startClients(world, options, history));
    const kinds = kindsOf({ seed, without }, operator);
    await makeTrouble(world, { seed, ms: seconds * 1_000, kinds, done, struck, script });
    await settle(world, settleMs, (id) => operator.start(world, id));
    if (!(await operator.finish(world))) wrongs.push("the ring did not stabilize");
    else {
      const converged = await converge(world, keys);
      convergedMs = converged.tookMs;
      const isApplied = (operation: string): boolean => world.watch.answers.isApplied(operation);
      const found = findWrongs(history, converged.held, isApplied);
      wrongs.push(...converged.wrongs, ...found.filter((wrong) => !isBeyond || !loss.test(wrong)));
    }
  } catch (error) {
    if (!(error instanceof EventLimit)) wrongs.push(textOf(error));
  }
  wrongs.push(...world.watch.wrongs, ...clients.flatMap((client) => client.wrongs));
  const story = [`SEED=${seed}`, ...done, describeRing(world)].join("\n");
  return { world, history, clients, struck, isBeyond, convergedMs, story, wrongs };
}

function worldOf({ seed, nodes }: RunOptions): World {
  const memtableBytes = memtables[seed % memtables.length] ?? 8 << 10;
  const disk = { diskMsMax: 5, memtableBytes, tickMs };
  const more = { ...disk, ...(seed % 4 < 2 ? { cleanup: quickRounds } : {}) };
  if (nodes !== undefined || seed % 3 !== 0) return new World({ seed, nodes: nodes ?? 5, ...more });
  return new World({ seed, nodes: 6, dcOf: (id) => (id <= 3 ? "west" : "east"), ...more });
}

/** Starts closed-loop clients that run until the fault phase ends. */
function startClients(
  world: World,
  { seed, clients = clientsUsual, seconds = secondsUsual }: RunOptions,
  history: WriteSeen[],
): readonly SimClient[] {
  const until = world.timeline.now + seconds * 1_000;
  return Array.from({ length: clients }, (_, i) => {
    const random = seededRandom(seed * 100 + i);
    const name = String.fromCharCode("u".charCodeAt(0) - i);
    const client = new SimClient({ world, random, keys, history, name, deadlineMs: 600 });
    const loop = async (): Promise<void> => {
      while (world.timeline.now < until) {
        await client.act();
        await world.pause(5 + random.below(pauseMsMax));
      }
    };
    void loop();
    return client;
  });
}

/** Formats an error with its stack and causes. */
function textOf(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  const cause = error.cause === undefined ? "" : `, caused by ${textOf(error.cause)}`;
  return `${error.stack ?? error.message}${cause}`;
}
