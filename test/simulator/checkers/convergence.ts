/**
 * The convergence phase of a run. After faults and writes stop, the replicas of every key must
 * agree and background work must finish within a time limit.
 */

import type { SimCluster } from "../harness/cluster.ts";
import { readReplicas } from "../harness/inspect.ts";
import type { StoredKey } from "./history-checker.ts";
import { checkQuiescence } from "./quiescence.ts";

/** Time limit for convergence, counted from when all faults are healed and the ring is stable. */
export const convergenceMs = 120_000;
/** How long to keep running after convergence, to catch values that reappear late. */
const observationMs = 5_000;
const pollIntervalMs = 1_000;
/** Upper bound on the duration of a GC round. */
const gcRoundMs = 10_000;

type ReplicasByKey = ReadonlyMap<string, readonly StoredKey[]>;

export interface ConvergenceResult {
  readonly replicas: ReplicasByKey;
  /** Virtual time until the replicas converged, or undefined if they did not. */
  readonly tookMs: number | undefined;
  readonly violations: readonly string[];
}

export async function converge(
  cluster: SimCluster,
  keys: readonly string[],
): Promise<ConvergenceResult> {
  const startedAt = cluster.timeline.now;
  for (let isRepeat = false; ;) {
    const replicas = await readReplicas(cluster, keys);
    const found = await findDivergence(cluster, replicas);
    // Former owners keep their data for a grace period, in case the partition move is reverted.
    const reasons = found.filter((reason) => !reason.endsWith("left over"));
    const tookMs = cluster.timeline.now - startedAt;
    if (reasons.length === 0) {
      // A former owner starts its handover two seconds after a move.
      if (keys.length > 0 || found.length > 0) await cluster.run(observationMs);
      const later = await readAfterGcRound(cluster, keys);
      const changes = changesBetween(replicas, later);
      // A former owner may have handed over a write that only it had. The history check judges it.
      if (changes.length > 0 && found.length > 0 && !isRepeat) {
        isRepeat = true;
        continue;
      }
      const violations = [...changes, ...findDuplicates(later)];
      return { replicas: later, tookMs, violations };
    }
    if (tookMs >= convergenceMs) {
      return {
        replicas,
        tookMs: undefined,
        violations: [`not converged after ${tookMs} ms: ${reasons.join("; ")}`],
      };
    }
    // Each check reads every store, so poll less often as time passes.
    await cluster.run(Math.max(pollIntervalMs, tookMs / 3));
  }
}

/**
 * Reads the replicas, retrying for up to `gcRoundMs` while they differ. A running tombstone GC
 * round causes temporary differences, because it strips version metadata one replica at a time.
 */
async function readAfterGcRound(
  cluster: SimCluster,
  keys: readonly string[],
): Promise<ReplicasByKey> {
  const until = cluster.timeline.now + gcRoundMs;
  for (;;) {
    const replicas = await readReplicas(cluster, keys);
    if (differencesIn(replicas).length === 0 || cluster.timeline.now >= until) return replicas;
    await cluster.run(pollIntervalMs);
  }
}

function differencesIn(replicas: ReplicasByKey): string[] {
  return [...replicas].flatMap(([key, copies]) => {
    const different = new Set(copies.map(({ versions }) => versions));
    return different.size > 1 ? [`${key} differs: ${[...different].join(" | ")}`] : [];
  });
}

async function findDivergence(cluster: SimCluster, replicas: ReplicasByKey): Promise<string[]> {
  const reasons = differencesIn(replicas);
  if (reasons.length > 0) return reasons;
  // A write that was answered can still become a hint for a replica that has not replied.
  const busy = cluster.live.filter((id) => !cluster.coreOf(id).isDrained("coordinator"));
  if (busy.length > 0) return [`nodes ${busy} still coordinate requests`];
  return checkQuiescence(cluster);
}

function changesBetween(before: ReplicasByKey, after: ReplicasByKey): string[] {
  const changed: string[] = [];
  for (const [key, copies] of after) {
    const [then, now] = [valuesOf(before.get(key)), valuesOf(copies)];
    if (then !== now) changed.push(`${key}: ${then} changed to ${now} without a write`);
  }
  return changed;
}

/** Reports values that appear twice in one replica. A retried write must be stored only once. */
function findDuplicates(replicas: ReplicasByKey): string[] {
  const hasDuplicate = ({ values }: StoredKey): boolean => new Set(values).size < values.length;
  return [...replicas].flatMap(([key, copies]) => {
    const copy = copies.find(hasDuplicate);
    return copy === undefined ? [] : [`${key}: a write is stored twice: ${copy.values}`];
  });
}

function valuesOf(copies: readonly StoredKey[] | undefined): string {
  return JSON.stringify((copies ?? []).map(({ values }) => [...values].sort()));
}
