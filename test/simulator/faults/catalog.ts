/**
 * All fault kinds, by name. Each seed enables about two thirds of them (swarm testing), because one
 * kind of fault can hide the bugs that another would expose.
 */

import { lossyNetwork, type NetworkConditions } from "../network.ts";
import type { Operator } from "../operator.ts";
import {
  diskCorruption,
  diskRollbacks,
  failingDisks,
  foreignDisks,
  fullDisks,
  slowDisks,
} from "./disk.ts";
import { MembershipFaults } from "./membership.ts";
import { moveCuts } from "./moves.ts";
import {
  bridgedPartitions,
  flappingLinks,
  frameReplays,
  lossBursts,
  networkPartitions,
  slowReceivers,
  staggeredIsolations,
} from "./network.ts";
import {
  blackouts,
  cleanRestarts,
  clockDrifts,
  clockJumps,
  clockOffsets,
  crashes,
  freezes,
} from "./process.ts";
import { randomStream, type SimFaultKind } from "./schedule.ts";

/**
 * Network faults that can affect any frame. Each entry maps a fault name to the settings that turn
 * the fault off.
 */
const frameFaults = {
  latency: { delayMsMax: 2 },
  loss: { loss: 0 },
  repeat: { repeat: 0 },
  echo: { echo: 0 },
} as const;

export interface FaultSelection {
  readonly seed: number;
  /** Names of disabled fault kinds. */
  readonly without: readonly string[];
}

export function selectFaultKinds(
  { seed, without }: FaultSelection,
  operator: Operator,
): readonly SimFaultKind[] {
  const all = allKinds(operator);
  const chosen = all.filter(({ name }) => randomStream(seed, `with ${name}`).below(3) > 0);
  return chosen.filter(({ name }) => !without.includes(name));
}

export function selectNetworkConditions({ without }: FaultSelection): NetworkConditions {
  let conditions: NetworkConditions = lossyNetwork;
  for (const [name, disabled] of Object.entries(frameFaults)) {
    if (without.includes(name)) conditions = { ...conditions, ...disabled };
  }
  return conditions;
}

/** Returns the names of all fault kinds, which are the valid values for `--without`. */
export function faultKindNames(operator: Operator): readonly string[] {
  return [...Object.keys(frameFaults), ...allKinds(operator).map(({ name }) => name)];
}

function allKinds(operator: Operator): readonly SimFaultKind[] {
  return [
    crashes(operator, 3),
    blackouts(operator),
    cleanRestarts(operator, 3),
    freezes,
    clockOffsets,
    clockJumps,
    clockDrifts,
    networkPartitions,
    bridgedPartitions,
    flappingLinks,
    staggeredIsolations,
    lossBursts,
    slowReceivers,
    frameReplays,
    fullDisks(4),
    failingDisks(4),
    slowDisks,
    diskRollbacks(operator),
    foreignDisks(operator),
    diskCorruption(operator, "rot"),
    diskCorruption(operator, "misdirected"),
    ...new MembershipFaults(operator).kinds,
    moveCuts(),
  ];
}
