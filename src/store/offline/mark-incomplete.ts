/**
 * Marks a restored or salvaged directory as possibly missing data. On its next start, the node
 * recovers its restart history and its Paxos votes from peers. It also rebuilds its replicas before
 * it reports any key as absent.
 */

import type { BatchOperation, Engine } from "../../../native-free-engine/index.ts";
import { allVotesLostRecord, voteRecoveryRecordName } from "../../core/consensus/vote-recovery.ts";
import { ownIncarnationsRecordName } from "../../core/peers/incarnations.ts";
import { replicaStateRecordName } from "../../core/rebalance/replica-state.ts";
import { decodeRing } from "../../protocol/codec/ring.ts";
import { metaKey } from "../encoding/keyspace.ts";
import { layoutOf } from "../encoding/placement.ts";
import { invalidateKeyIndex, lacksHeadersWrite } from "../state/key-index.ts";

export async function markIncomplete(engine: Engine): Promise<void> {
  const writes: BatchOperation[] = [
    { type: "del", key: metaKey(replicaStateRecordName) },
    { type: "del", key: metaKey(ownIncarnationsRecordName) },
    { type: "put", key: metaKey(voteRecoveryRecordName), value: allVotesLostRecord },
  ];
  // A salvage may have lost the record that says whether some headers are missing.
  const ring = await engine.get(metaKey("ring"));
  if (layoutOf(ring && decodeRing(ring), false).usesKeyEntries) writes.push(lacksHeadersWrite);
  await invalidateKeyIndex(engine);
  await engine.batch(writes, { sync: true });
}
