/**
 * A founder that lost its directory, and is started as it was at first, founds a cluster again: a
 * rival of its own, at an address where clients and members look for the old one. The members still
 * dial it, and from that it learns what it is, and ends. It does so only while it is new and alone:
 * otherwise anybody on the network could end nodes.
 */
import type { Engine } from "../../../native-free-engine/index.ts";
import type { NodeId } from "../../core/base/ids.ts";
import type { RingState } from "../../core/ring/ring-state.ts";
import { ClusterError } from "../../errors.ts";
import { metaKey } from "../../store/keyspace.ts";
import type { Log } from "../logging/log.ts";

/** What a member of another cluster says: this node is one of theirs. */
export interface Claim {
  readonly clusterId: string;
  readonly by: NodeId;
  /** Where others reach that member; absent if it does not say so. */
  readonly address: string | undefined;
}

/** The name of its record: why this directory is not to be used again. */
export const rivalName = "rival";
/** A cluster that has stood for longer is meant to be. */
const newMs = 60_000;

export function isNewAndAlone(
  { members }: Pick<RingState, "members">,
  { isFounder, ageMs }: { readonly isFounder: boolean; readonly ageMs: number },
): boolean {
  return isFounder && members.length === 1 && ageMs < newMs;
}

/** Marks the directory so that restarts fail too. Returns the error to stop the node with. */
export async function markDuplicate(claim: Claim, engine: Engine, log: Log): Promise<ClusterError> {
  const { clusterId, by, address = "ADDRESS" } = claim;
  const message =
    `node ${by} of cluster ${clusterId} knows this node as one of theirs, but it has founded a ` +
    `cluster of its own: start it again with an empty directory and --join ${address}`;
  log.error("node.rival", { why: message });
  const record = new TextEncoder().encode(message);
  await engine.put(metaKey(rivalName), record, { sync: true }).catch(() => undefined);
  return new ClusterError("IDENTITY_MISMATCH", message);
}
