/**
 * Names each behaviour in which the newest protocol differs from the previous release's. A node or
 * client keeps the old behaviour until the cluster has switched to the feature's protocol.
 *
 * A feature is a constant in this file. When `protocolVersionMin` reaches its protocol, delete the
 * constant. The compiler then lists every branch with the old behaviour.
 */
import { type Failed, failed } from "../base/failure.ts";
import type { RingState } from "./ring-state.ts";

export interface Feature {
  readonly protocol: number;
  /** The first release that speaks `protocol`. */
  readonly release: string;
}

/** An append stores the log's ID with its head. */
export const logIds: Feature = { protocol: 8, release: "0.8.0" };

/** A transaction's lock of a key that it does not write lets reads pass. */
export const readLocks: Feature = { protocol: 8, release: "0.8.0" };

/** The nodes take a cluster's checkpoint inside one hold of consistent writes. */
export const heldCheckpoints: Feature = { protocol: 8, release: "0.8.0" };

/** An `expire` in an ordinary bucket stores its own record, which concurrent writes do not supersede. */
export const expiryRecords: Feature = { protocol: 8, release: "0.8.0" };

/** The ring lists the removals that a member may have missed. */
export const removalEpochs: Feature = { protocol: 8, release: "0.8.0" };

/** The admin command `rebalance`. */
export const rebalancing: Feature = { protocol: 8, release: "0.8.0" };

/** A node stores a record with a value in its key entry, where release 0.7.0 would not find it. */
export const keyOrderedRecords: Feature = { protocol: 8, release: "0.8.0" };

/** Whether every member supports the feature. */
export function supports(ring: RingState, feature: Feature): boolean {
  return ring.protocol >= feature.protocol;
}

/** Returns an error unless the cluster supports the feature. `subject` names what the caller used. */
export function checkSupport(
  ring: RingState,
  feature: Feature,
  subject: string,
): Failed | undefined {
  if (supports(ring, feature)) return undefined;
  const problem = `${subject} needs cluster protocol ${feature.protocol}`;
  return failed(
    "PROTOCOL_UNSUPPORTED",
    `${problem}; upgrade every node to ${feature.release} or later`,
  );
}
