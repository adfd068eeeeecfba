/** The interface of a workload that checks its own keys. */
import type { Client } from "../../../src/client/api.ts";
import type { Random } from "../../../src/core/base/random.ts";
import type { Conditions } from "../model/conditions.ts";
import type { ClientNetwork } from "./client-network.ts";

export interface WorkloadDeps {
  readonly network: ClientNetwork;
  readonly conditions: Conditions;
  readonly random: Random;
  readonly client: Client;
  /** A second client, for concurrent calls. */
  readonly rival: Client;
  /** Output arrays, for ordinary and for consistent keys. */
  readonly violations: string[];
  readonly consistentViolations: string[];
}

export interface Workload {
  /** The keys that its transactions use, as "bucket/key". */
  readonly lockedKeys?: readonly string[];
  prepare?(): Promise<void>;
  /** Makes a few calls. Failed calls are expected under faults. */
  step(): Promise<void>;
  /** Checks the keys on a healthy, converged cluster, through a new client. */
  verify(client: Client): Promise<void>;
}
