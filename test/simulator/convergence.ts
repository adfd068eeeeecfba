/**
 * The convergence phase of a run. After faults and writes stop, the replicas of every key must
 * agree and background work must finish within a time limit.
 */
import type { Held } from "./checks.ts";
import { heldIn } from "./inspect.ts";
import { findUnrest } from "./unrest.ts";
import type { World } from "./world.ts";

/** Time limit, counted from when all faults are healed and the ring is stable. */
export const convergenceMs = 120_000;
/** How long to keep running after convergence, to catch values that reappear late. */
const calmMs = 5_000;
const lookMs = 1_000;
/** Upper bound on the duration of a GC round. */
const roundMs = 10_000;

type AllHeld = ReadonlyMap<string, readonly Held[]>;

export interface Converged {
  readonly held: AllHeld;
  /** Undefined if the replicas did not converge. */
  readonly tookMs: number | undefined;
  readonly wrongs: readonly string[];
}

export async function converge(world: World, keys: readonly string[]): Promise<Converged> {
  const began = world.timeline.now;
  for (;;) {
    const held = await heldIn(world, keys);
    const why = await reasonsApart(world, held);
    const tookMs = world.timeline.now - began;
    if (why.length === 0) {
      await world.run(calmMs);
      const later = await heldAfterRound(world, keys);
      const wrongs = [...changesBetween(held, later), ...twinsIn(later)];
      return { held: later, tookMs, wrongs };
    }
    if (tookMs >= convergenceMs) {
      return {
        held,
        tookMs: undefined,
        wrongs: [`not converged after ${tookMs} ms: ${why.join("; ")}`],
      };
    }
    await world.run(lookMs);
  }
}

/** Waits out a GC round in progress, which strips version metadata one replica at a time. */
async function heldAfterRound(world: World, keys: readonly string[]): Promise<AllHeld> {
  const until = world.timeline.now + roundMs;
  for (;;) {
    const held = await heldIn(world, keys);
    if (differencesIn(held).length === 0 || world.timeline.now >= until) return held;
    await world.run(lookMs);
  }
}

function differencesIn(held: AllHeld): string[] {
  return [...held].flatMap(([key, copies]) => {
    const different = new Set(copies.map(({ versions }) => versions));
    return different.size > 1 ? [`${key} differs: ${[...different].join(" | ")}`] : [];
  });
}

async function reasonsApart(world: World, held: AllHeld): Promise<string[]> {
  const reasons = differencesIn(held);
  if (reasons.length > 0) return reasons;
  // Former owners keep their data for a grace period, in case the move is reverted.
  return (await findUnrest(world)).filter((reason) => !reason.endsWith("left over"));
}

function changesBetween(before: AllHeld, after: AllHeld): string[] {
  const changed: string[] = [];
  for (const [key, copies] of after) {
    const [then, now] = [valuesOf(before.get(key)), valuesOf(copies)];
    if (then !== now) changed.push(`${key}: ${then} changed to ${now} without a write`);
  }
  return changed;
}

/** A write must be stored once, however often it was retried. */
function twinsIn(held: AllHeld): string[] {
  const isTwice = ({ values }: Held): boolean => new Set(values).size < values.length;
  return [...held].flatMap(([key, copies]) => {
    const copy = copies.find(isTwice);
    return copy === undefined ? [] : [`${key}: a write is stored twice: ${copy.values}`];
  });
}

function valuesOf(copies: readonly Held[] | undefined): string {
  return JSON.stringify((copies ?? []).map(({ values }) => [...values].sort()));
}
