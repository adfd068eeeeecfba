/**
 * The records of a node that is in the first ring of a bootstrapped cluster. Every such node stores
 * the keys of all of them, so that bootstrap can finish even if the cluster's creator is lost.
 */
import type { Engine } from "../../../native-free-engine/index.ts";
import { replicaStateRecordName } from "../../core/rebalance/replica-state.ts";
import { encodeReplicaState } from "../../core/rebalance/replica-state-record.ts";
import { metaKey } from "../../store/encoding/keyspace.ts";
import type { JoinResult } from "./join.ts";

/** Stores one `bootstrapKey` per line, in order of node ID. */
const initialMembersRecordName = "initial-members";
/** Exists until the node has connected to all other members once. */
export const bootstrappingRecordName = "bootstrapping";

/** Returns the records to save atomically with the node's identity. */
export function initialMemberWrites({ initialMembers, ring }: JoinResult) {
  if (initialMembers === undefined) return [];
  const records = new Map<string, Uint8Array>([
    [initialMembersRecordName, Buffer.from(initialMembers.join("\n"))],
    [bootstrappingRecordName, Uint8Array.of(1)],
  ]);
  // No write predates the first ring, so its owners have nothing to rebuild.
  if (ring.epoch === 1) {
    const complete = new Uint8Array(ring.owners.length).fill(1);
    records.set(replicaStateRecordName, encodeReplicaState(ring.epoch, complete));
  }
  return [...records].map(([name, value]) => ({ type: "put", key: metaKey(name), value }) as const);
}

export async function readInitialMembers(engine: Engine): Promise<readonly string[]> {
  const bytes = await engine.get(metaKey(initialMembersRecordName));
  return bytes === undefined ? [] : Buffer.from(bytes).toString().split("\n");
}
