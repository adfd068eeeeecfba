/**
 * Runs one ring change under load, kills a node at one step and restarts it. Runs with the same
 * seed are identical up to the kill, so a run without a kill lists all kill points.
 */

import type { NodeId } from "../../../src/core/base/ids.ts";
import type { Effect } from "../../../src/core/events.ts";
import { findWrongs, type WriteSeen } from "../checks.ts";
import { converge } from "../convergence.ts";
import { describeRing } from "../inspect.ts";
import { startClient } from "../load.ts";
import { put } from "../story.ts";
import { World } from "../world.ts";
import { founders, type RingChange } from "./changes.ts";

/** The nth occurrence of a step. */
export interface Moment {
  readonly step: string;
  readonly nth: number;
  /** The live nodes among the acting node, the receiver and the last proposer. */
  readonly parties: readonly NodeId[];
}

export interface Death extends Pick<Moment, "step" | "nth"> {
  readonly victim: NodeId;
}

export interface Played {
  readonly moments: readonly Moment[];
  readonly hasDied: boolean;
  readonly wrongs: readonly string[];
}

const keys = Array.from({ length: 40 }, (_, i) => `key ${i}`);
/** Large values make a partition transfer span several chunks. */
const large = Array.from({ length: 12 }, (_, i) => `large ${i}`);
const largeBytes = 33 << 10;
const load = { ms: 6_000, pauseMs: 60, deadlineMs: 500 };
/** Time for the client to finish its last operation, with up to three attempts. */
const lateMs = 4_000;
const awayMs = 2_500;
const changeMsMax = 240_000;

export async function play(change: RingChange, seed: number, death?: Death): Promise<Played> {
  const disk = { diskMsMax: 5, memtableBytes: 4 << 20 };
  const world = new World({ seed, nodes: founders, partitions: 8, ...disk });
  await world.start();
  const history = await fill(world);
  const before = world.ring;
  await change.prepare(world);
  const { client } = startClient(world, { keys, seed, history, ...load });
  const quietAt = world.timeline.now + load.ms + lateMs;
  const watched = watch(world, death, seed);
  const isOver = (): boolean =>
    world.isAtRest && change.isBegun(world) && change.isMade(world.ring, before);
  const until = world.timeline.now + changeMsMax;
  for (let i = seed; !isOver() && world.timeline.now < until; i++) {
    const via = world.serving[i % world.serving.length];
    // Retry through another node until the change has started.
    if (via !== undefined && !change.isBegun(world)) {
      await change.ask(world, via).catch(() => undefined);
    }
    await world.run(awayMs);
    for (const id of world.startable) await world.restart(id);
  }
  world.beforeEffect = () => {};
  await world.run(Math.max(0, quietAt - world.timeline.now));
  const { held, wrongs } = await converge(world, [...keys, ...large]);
  const all = [...wrongs, ...findWrongs(history, held), ...world.watch.wrongs, ...client.wrongs];
  if (!isOver()) all.push(`the ring change did not complete: ${describeRing(world)}`);
  return { ...watched, wrongs: all };
}

async function fill(world: World): Promise<WriteSeen[]> {
  const history: WriteSeen[] = [];
  for (const key of [...keys, ...large]) {
    const value = `first of ${key}`.padEnd(key.startsWith("large") ? largeBytes : 0, ".");
    const result = await put(world, 1, key, value);
    if (result?.kind !== "stored") throw new Error(`failed to write ${key}`);
    history.push({ key, value, knew: [], outcome: "acked" });
  }
  return history;
}

/** Records each step, and kills the victim just before the selected one. */
function watch(world: World, death: Death | undefined, seed: number) {
  const watched: { moments: Moment[]; hasDied: boolean } = { moments: [], hasDied: false };
  const counts = new Map<string, number>();
  let proposer: NodeId | undefined;
  world.beforeEffect = (node, effect) => {
    const step = stepIn(effect);
    if (step === undefined) return;
    if (step === "sending prepare") proposer = node;
    const nth = (counts.get(step) ?? 0) + 1;
    counts.set(step, nth);
    const receiver = effect.kind === "send" ? effect.to : undefined;
    const parties = world.live.filter((id) => [node, receiver, proposer].includes(id));
    watched.moments.push({ step, nth, parties });
    if (step !== death?.step || nth !== death.nth || !parties.includes(death.victim)) return;
    watched.hasDied = true;
    // Odd seeds simulate a process crash. Even seeds simulate a power cut, losing unsynced data.
    world.crash(death.victim, seed % 2);
  };
  return watched;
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
