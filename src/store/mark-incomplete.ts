/**
 * For a directory of which some may be missing, or older than the rest: a copy from a checkpoint,
 * or what a salvage could still read. What it says of its own completeness goes, so the node fills
 * up from the others before it answers that something is not there (core/standing.ts); the others
 * tell it of the lives that it has forgotten (core/members/lives.ts); and its votes are marked as
 * forgotten (core/members/recall.ts).
 */
import type { Engine } from "../../native-free-engine/index.ts";
import { allVotesLostRecord, voteRecoveryRecordName } from "../core/consensus/vote-recovery.ts";
import { ownIncarnationsRecordName } from "../core/failure-detector/incarnations.ts";
import { replicaStateRecordName } from "../core/rebalance/replica-state.ts";
import { metaKey } from "./keyspace.ts";

export async function distrust(engine: Engine): Promise<void> {
  await engine.batch(
    [
      { type: "del", key: metaKey(replicaStateRecordName) },
      { type: "del", key: metaKey(ownIncarnationsRecordName) },
      { type: "put", key: metaKey(voteRecoveryRecordName), value: allVotesLostRecord },
    ],
    { sync: true },
  );
}
