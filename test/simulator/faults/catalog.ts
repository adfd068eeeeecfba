/** Every membership change and fault that a random run can inject, by name. */

import type { SimCluster } from "../harness/cluster.ts";
import { healthyNetwork, lossyNetwork, type NetworkConditions } from "../harness/network.ts";
import type { CatalogDeps } from "./deps.ts";
import {
  busyFiles,
  diskCorruption,
  diskRollbacks,
  disksBelowReserve,
  failingDisks,
  foreignDisks,
  fullDisks,
  slowDisks,
} from "./disk.ts";
import { lastingFaultNames } from "./lasting.ts";
import { MembershipFaults, rollingRestarts } from "./membership.ts";
import { moveCuts } from "./moves.ts";
import {
  bridgedPartitions,
  flappingLinks,
  frameReplays,
  lossBursts,
  networkPartitions,
  requestDelays,
  slowReceivers,
  staggeredIsolations,
  writerCuts,
} from "./network.ts";
import {
  blackouts,
  cleanRestarts,
  clockDrifts,
  clockJumps,
  clockSkews,
  crashes,
  freezes,
  outages,
  pauses,
} from "./process.ts";
import { nodeRestores } from "./restore.ts";
import type { SimFaultKind } from "./schedule.ts";

interface Catalog {
  /** An operator's planned changes. They excuse no failed call. */
  readonly changes: readonly SimFaultKind[];
  /** `Conditions` records when each of these faults begins and ends. */
  readonly observed: readonly SimFaultKind[];
  /** Faults that destroy data. */
  readonly losses: readonly SimFaultKind[];
}

/** Faults that can affect any frame, with the settings that turn them on. */
const frameFaults = {
  latency: { delayMsMax: lossyNetwork.delayMsMax },
  loss: { loss: lossyNetwork.loss },
  repeat: { repeat: lossyNetwork.repeat },
  echo: { echo: lossyNetwork.echo },
} as const;

export const frameFaultNames = Object.keys(frameFaults);

export function createCatalog(
  { operator, network, conditions }: CatalogDeps,
  membersMin = 1,
): Catalog {
  const membership = new MembershipFaults(operator, membersMin);
  const isLoss = ({ name }: SimFaultKind): boolean => name === "lose" || name === "remove";
  const inSameDc = ({ live, newestRing }: SimCluster, node: number): number[] => {
    const dcOf = (one: number) => newestRing.members.find(({ id }) => id === one)?.dc;
    return live.filter((id) => dcOf(id) === dcOf(node));
  };
  return {
    changes: [
      ...membership.kinds.filter((kind) => !isLoss(kind)),
      ...membership.compoundKinds,
      rollingRestarts(operator, network, conditions),
    ],
    observed: [
      outages("outage", operator, (_, node) => [node]),
      outages("dc-outage", operator, inSameDc),
      crashes(operator, 0),
      pauses,
      freezes,
      requestDelays(network),
      disksBelowReserve,
      clockSkews,
      clockJumps,
      clockDrifts,
      blackouts(operator),
      cleanRestarts(operator, 0),
      foreignDisks(operator),
      networkPartitions,
      bridgedPartitions,
      flappingLinks,
      staggeredIsolations,
      writerCuts(network),
      lossBursts,
      slowReceivers,
      frameReplays,
      moveCuts(),
      membership.joinCrashes,
      membership.removalsInPartition,
      fullDisks(0),
      failingDisks(0),
      slowDisks,
      busyFiles,
    ],
    losses: [
      diskRollbacks(operator),
      nodeRestores(operator),
      diskCorruption(operator, "rot"),
      diskCorruption(operator, "misdirected"),
      ...membership.kinds.filter(isLoss),
    ],
  };
}

// Creating a kind does not use its dependencies.
const { changes, ...faults } = createCatalog({} as CatalogDeps);
export const changeNames = changes.map(({ name }) => name);
export const faultNames = [
  ...Object.values(faults).flatMap((kinds) => kinds.map(({ name }) => name)),
  ...frameFaultNames,
  ...lastingFaultNames,
];

/** Returns the conditions of a network with those of `enabled` that are frame faults. */
export function networkConditionsWith(enabled: readonly string[]): NetworkConditions {
  const chosen = Object.entries(frameFaults).filter(([name]) => enabled.includes(name));
  return Object.assign({ ...healthyNetwork }, ...chosen.map(([, settings]) => settings));
}
