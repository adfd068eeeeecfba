/** What the benchmark of lasting faults needs from a store. */

import type { Cleanup } from "../../lib/cleanup.ts";
import type { Requirements } from "../../runner/peers.ts";
import type { FaultTarget } from "../injection/lasting-faults.ts";
import type { LoopbackNetwork } from "../injection/network.ts";

/** Number of keys that each kind of call cycles through. */
export const keysPerCall = 64;

export interface CallKind {
  /** The table row that counts the call, such as "consistent". */
  readonly row: string;
  readonly name: string;
  /** Sends the `index`th call of this kind. */
  send(index: number, value: Buffer): Promise<unknown>;
}

export interface FaultCluster {
  readonly calls: readonly CallKind[];
  readonly largeWrite: CallKind;
  /** Finds the leader of the keys that the calls use. */
  findTarget(): Promise<Omit<FaultTarget, "links" | "writeLarge">>;
  /** Asks another node for the status. Returns the cause if the status names the target. */
  reportedCause?(): Promise<string | undefined>;
}

export interface ClusterSetup {
  readonly directory: string;
  readonly nodes: number;
  readonly network: LoopbackNetwork;
  /** Runs after the measurement, and also after a failed start. */
  readonly cleanup: Cleanup;
}

export interface FaultStore extends Requirements {
  start(setup: ClusterSetup): Promise<FaultCluster>;
}
