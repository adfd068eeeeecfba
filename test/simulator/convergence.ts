/**
 * The convergence phase of a run. After faults and writes stop, the replicas of every key must
 * agree and background work must finish within a time limit.
 */

import type { SimCluster } from "./cluster.ts";
import type { StoredKey } from "./history-checker.ts";
import { readReplicas } from "./inspect.ts";
import { checkQuiescence } from "./quiescence.ts";

/** Time limit, counted from when all faults are healed and the ring is stable. */
export const convergenceMs = 120_000;
/** How long to keep running after convergence, to catch values that reappear late. */
const observationMs = 5_000;
const pollIntervalMs = 1_000;
/** Upper bound on the duration of a GC round. */
const gcRoundMs = 10_000;

type ReplicasByKey = ReadonlyMap<string, readonly StoredKey[]>;

export interface ConvergenceResult {
  readonly held: ReplicasByKey;
  /** Undefined if the replicas did not converge. */
  readonly tookMs: number | undefined;
  readonly wrongs: readonly string[];
}

export async function converge(
  world: SimCluster,
  keys: readonly string[],
): Promise<ConvergenceResult> {
  const began = world.timeline.now;
  for (;;) {
    const held = await readReplicas(world, keys);
    const reasons = await findDivergence(world, held);
    const tookMs = world.timeline.now - began;
    if (reasons.length === 0) {
      await world.run(observationMs);
      const later = await readAfterGcRound(world, keys);
      const wrongs = [...changesBetween(held, later), ...findDuplicates(later)];
      return { held: later, tookMs, wrongs };
    }
    if (tookMs >= convergenceMs) {
      return {
        held,
        tookMs: undefined,
        wrongs: [`not converged after ${tookMs} ms: ${reasons.join("; ")}`],
      };
    }
    await world.run(pollIntervalMs);
  }
}

/** Waits out a GC round in progress, which strips version metadata one replica at a time. */
async function readAfterGcRound(
  world: SimCluster,
  keys: readonly string[],
): Promise<ReplicasByKey> {
  const until = world.timeline.now + gcRoundMs;
  for (;;) {
    const held = await readReplicas(world, keys);
    if (differencesIn(held).length === 0 || world.timeline.now >= until) return held;
    await world.run(pollIntervalMs);
  }
}

function differencesIn(held: ReplicasByKey): string[] {
  return [...held].flatMap(([key, copies]) => {
    const different = new Set(copies.map(({ versions }) => versions));
    return different.size > 1 ? [`${key} differs: ${[...different].join(" | ")}`] : [];
  });
}

async function findDivergence(world: SimCluster, held: ReplicasByKey): Promise<string[]> {
  const reasons = differencesIn(held);
  if (reasons.length > 0) return reasons;
  // Former owners keep their data for a grace period, in case the move is reverted.
  return (await checkQuiescence(world)).filter((reason) => !reason.endsWith("left over"));
}

function changesBetween(before: ReplicasByKey, after: ReplicasByKey): string[] {
  const changed: string[] = [];
  for (const [key, copies] of after) {
    const [then, now] = [valuesOf(before.get(key)), valuesOf(copies)];
    if (then !== now) changed.push(`${key}: ${then} changed to ${now} without a write`);
  }
  return changed;
}

/** A write must be stored once, however often it was retried. */
function findDuplicates(held: ReplicasByKey): string[] {
  const hasDuplicate = ({ values }: StoredKey): boolean => new Set(values).size < values.length;
  return [...held].flatMap(([key, copies]) => {
    const copy = copies.find(hasDuplicate);
    return copy === undefined ? [] : [`${key}: a write is stored twice: ${copy.values}`];
  });
}

function valuesOf(copies: readonly StoredKey[] | undefined): string {
  return JSON.stringify((copies ?? []).map(({ values }) => [...values].sort()));
}
