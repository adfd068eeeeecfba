/**
 * Marks a restored or salvaged directory as possibly missing data. On its next start, the node
 * recovers its restart history and its Paxos votes from peers. It also rebuilds its replicas before
 * it reports any key as absent.
 */

import type { BatchOperation, Engine } from "../../../native-free-engine/index.ts";
import { allVotesLostRecord, voteRecoveryRecordName } from "../../core/consensus/vote-recovery.ts";
import { ownIncarnationsRecordName } from "../../core/peers/incarnations.ts";
import { replicaStateRecordName } from "../../core/rebalance/replica-state.ts";
import { metaKey } from "../encoding/keyspace.ts";
import { invalidateKeyIndex } from "../state/key-index.ts";

export async function markIncomplete(engine: Engine): Promise<void> {
  const writes: BatchOperation[] = [
    { type: "del", key: metaKey(replicaStateRecordName) },
    { type: "del", key: metaKey(ownIncarnationsRecordName) },
    { type: "put", key: metaKey(voteRecoveryRecordName), value: allVotesLostRecord },
  ];
  await invalidateKeyIndex(engine);
  await engine.batch(writes, { sync: true });
}
