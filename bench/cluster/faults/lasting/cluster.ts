/** What the benchmark of lasting faults needs from a store. */
import type { FaultTarget } from "../../injection/lasting-faults.ts";
import type { LoopbackNetwork } from "../../injection/network.ts";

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
  /** Registers a cleanup step. The steps run in reverse order, also after a failed start. */
  defer(close: () => unknown): void;
}

export interface FaultStore {
  readonly name: string;
  start(setup: ClusterSetup): Promise<FaultCluster>;
}
