/**
 * Runs one ring change under load, kills a node at one step and restarts it. Runs with the same
 * seed are identical up to the kill, so a run without a kill lists all kill points.
 */

import type { NodeId } from "../../../src/core/base/ids.ts";
import type { Effect } from "../../../src/core/events.ts";
import { SimCluster } from "../cluster.ts";
import { converge } from "../convergence.ts";
import { checkHistory, type ObservedWrite } from "../history-checker.ts";
import { describeRing } from "../inspect.ts";
import { startClient } from "../load.ts";
import { put } from "../scenario-steps.ts";
import { initialNodes, type RingChange } from "./changes.ts";

/** The nth occurrence of a step. */
export interface KillPoint {
  readonly step: string;
  readonly nth: number;
  /** The live nodes among the acting node, the receiver and the last proposer. */
  readonly participants: readonly NodeId[];
}

export interface Kill extends Pick<KillPoint, "step" | "nth"> {
  readonly victim: NodeId;
}

export interface KillResult {
  readonly moments: readonly KillPoint[];
  readonly hasDied: boolean;
  readonly wrongs: readonly string[];
}

const keys = Array.from({ length: 40 }, (_, i) => `key ${i}`);
/** Large values make a partition transfer span several chunks. */
const large = Array.from({ length: 12 }, (_, i) => `large ${i}`);
const largeBytes = 33 << 10;
const load = { ms: 6_000, pauseMs: 60, deadlineMs: 500 };
/** Time for the client to finish its last operation, with up to three attempts. */
const drainMs = 4_000;
const downtimeMs = 2_500;
const changeMsMax = 240_000;

export async function runRingChange(
  change: RingChange,
  seed: number,
  kill?: Kill,
): Promise<KillResult> {
  const disk = { diskMsMax: 5, memtableBytes: 4 << 20 };
  const world = new SimCluster({ seed, nodes: initialNodes, partitions: 8, ...disk });
  await world.start();
  const history = await writeInitialKeys(world);
  const before = world.ring;
  await change.prepare(world);
  const { client } = startClient(world, { keys, seed, history, ...load });
  const loadEndsAt = world.timeline.now + load.ms + drainMs;
  const recorded = interceptSteps(world, kill, seed);
  const isDone = (): boolean =>
    world.isAtRest && change.hasStarted(world) && change.isComplete(world.ring, before);
  const until = world.timeline.now + changeMsMax;
  for (let i = seed; !isDone() && world.timeline.now < until; i++) {
    const via = world.serving[i % world.serving.length];
    // Retry through another node until the change has started.
    if (via !== undefined && !change.hasStarted(world)) {
      await change.request(world, via).catch(() => undefined);
    }
    await world.run(downtimeMs);
    for (const id of world.stopped) await world.restart(id);
  }
  world.beforeEffect = () => {};
  await world.run(Math.max(0, loadEndsAt - world.timeline.now));
  const { held, wrongs } = await converge(world, [...keys, ...large]);
  const all = [...wrongs, ...checkHistory(history, held), ...world.watch.wrongs, ...client.wrongs];
  if (!isDone()) all.push(`the ring change did not complete: ${describeRing(world)}`);
  return { ...recorded, wrongs: all };
}

async function writeInitialKeys(world: SimCluster): Promise<ObservedWrite[]> {
  const history: ObservedWrite[] = [];
  for (const key of [...keys, ...large]) {
    const value = `first of ${key}`.padEnd(key.startsWith("large") ? largeBytes : 0, ".");
    const result = await put(world, 1, key, value);
    if (result?.kind !== "stored") throw new Error(`failed to write ${key}`);
    history.push({ key, value, knew: [], outcome: "acked" });
  }
  return history;
}

/** Records each step, and kills the victim just before the selected one. */
function interceptSteps(world: SimCluster, kill: Kill | undefined, seed: number) {
  const recorded: { moments: KillPoint[]; hasDied: boolean } = { moments: [], hasDied: false };
  const counts = new Map<string, number>();
  let proposer: NodeId | undefined;
  world.beforeEffect = (node, effect) => {
    const step = stepIn(effect);
    if (step === undefined) return;
    if (step === "sending prepare") proposer = node;
    const nth = (counts.get(step) ?? 0) + 1;
    counts.set(step, nth);
    const receiver = effect.kind === "send" ? effect.to : undefined;
    const participants = world.live.filter((id) => [node, receiver, proposer].includes(id));
    recorded.moments.push({ step, nth, participants });
    if (step !== kill?.step || nth !== kill.nth || !participants.includes(kill.victim)) return;
    recorded.hasDied = true;
    // Odd seeds simulate a process crash. Even seeds simulate a power cut, losing unsynced data.
    world.crash(kill.victim, seed % 2);
  };
  return recorded;
}

/** Names the ring-change step that the effect performs. Undefined for unrelated effects. */
function stepIn(effect: Effect): string | undefined {
  if (effect.kind === "store") {
    const { work } = effect;
    const isStep = work.kind === "save-meta" && /^(ring|vote|standing)$/.test(work.name);
    if (isStep) return `saving ${work.name}`;
    return work.kind === "renew-actor" ? work.kind : undefined;
  }
  if (effect.kind !== "send") return undefined;
  const { kind } = effect.message;
  const isStep = /^(transfer|filled|prepare|promise|accept|ring$)/.test(kind);
  return isStep ? `sending ${kind}` : undefined;
}
