/**
 * The settings of `npm run sim -- --consistent`. Few partitions, frequent faults and GC rounds, and
 * no other workloads make a seed much cheaper than a full one.
 */
import type { SimCluster } from "../cluster.ts";
import type { SimClusterOptions } from "../cluster-options.ts";
import type { FaultSelection } from "../faults/catalog.ts";
import { selectFaultKinds } from "../faults/catalog.ts";
import { crashes } from "../faults/process.ts";
import { randomStream, type SimFaultKind } from "../faults/schedule.ts";
import type { Operator } from "../operator.ts";

export const leanSeconds = 8;

export const fastGc = {
  intervalMs: 500,
  retryMs: 300,
  surveyMs: 250,
  skewMs: 200,
  restMs: 1_000,
  answerMs: 1_500,
  looseAgainMs: 200,
};

export function leanClusterOptions(seed: number, nodes: number | undefined): SimClusterOptions {
  const random = randomStream(seed, "lean cluster");
  const shapes = [
    { nodes: 3 },
    { nodes: 4 },
    { nodes: 4 },
    { nodes: 5 },
    { nodes: 5, n: 5, r: 3, w: 3 },
    { nodes: 6, dcOf: (id: number) => (id <= 3 ? "west" : "east") },
  ];
  const shape = shapes[random.below(shapes.length)]!;
  return {
    seed,
    ...(nodes === undefined ? shape : { nodes }),
    partitions: 2,
    diskMsMax: random.below(2) === 0 ? 2 : 20,
    durability: random.below(2) === 0 ? "sync" : "os",
    selfHealing: random.below(4) === 0,
    gcTuning: fastGc,
  };
}

/** Uses half as many kinds of fault as a full run, each three times as often. */
export function leanFaultKinds(selection: FaultSelection, operator: Operator): SimFaultKind[] {
  const { seed, without } = selection;
  const kinds = selectFaultKinds(selection, operator).filter(
    ({ name }) => name !== "crash" && randomStream(seed, `lean ${name}`).below(2) === 0,
  );
  const withCrashes = without.includes("crash") ? kinds : [...kinds, crashes(operator, 2)];
  return withCrashes.map((kind) => ({
    ...kind,
    everyMs: Math.ceil(kind.everyMs / (kind.name === "blackout" ? 1 : 3)),
  }));
}

/**
 * Corrects the clocks and reopens the connections of a healed cluster. A wrong clock postpones
 * tombstone GC. So does a lost `no-hints` message, which a node sends again on a new connection.
 */
export async function unblockGc(cluster: SimCluster): Promise<void> {
  for (const id of cluster.ids) cluster.clockOf(id).setOffset(0);
  for (const up of [false, true]) {
    for (const id of cluster.live)
      for (const peer of cluster.live)
        if (peer !== id) cluster.inject(id, { kind: "link", peer, up });
    await cluster.run(up ? 2_000 : 100);
  }
}
