/** Decides whether a quorum is met, still pending or impossible. */
import { assert } from "../../../native-free-engine/base/assert.ts";

export type QuorumStatus = "pending" | "met" | "impossible";

export interface QuorumTally {
  /** Number of acknowledgements that the quorum requires. */
  readonly need: number;
  /** Number of replicas that were sent the request. */
  readonly asked: number;
  readonly acked: number;
  /** Number of replicas that failed or rejected the request. */
  readonly failed: number;
}

export function evaluateQuorum({ need, asked, acked, failed }: QuorumTally): QuorumStatus {
  assert(acked + failed <= asked, "replies must not outnumber requests");
  if (acked >= need) return "met";
  return asked - failed < need ? "impossible" : "pending";
}

/** Requires a quorum of the current owners and, during a move, a quorum of the pending owners. */
export function evaluateJointQuorum(
  current: QuorumTally,
  pending: QuorumTally | undefined,
): QuorumStatus {
  const currentStatus = evaluateQuorum(current);
  if (pending === undefined) return currentStatus;
  const pendingStatus = evaluateQuorum(pending);
  if (currentStatus === "impossible" || pendingStatus === "impossible") return "impossible";
  return currentStatus === "met" && pendingStatus === "met" ? "met" : "pending";
}
