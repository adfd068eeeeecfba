/** Decides whether a quorum is met, still pending or impossible. */
import { assert } from "../../../native-free-engine/base/assert.ts";

export type QuorumStatus = "pending" | "met" | "impossible";

export interface QuorumTally {
  readonly need: number;
  readonly asked: number;
  readonly acked: number;
  readonly failed: number;
}

/** Works from counts alone, so a test can enumerate every outcome for every n up to 7. */
export function evaluateQuorum({ need, asked, acked, failed }: QuorumTally): QuorumStatus {
  assert(acked + failed <= asked, "replies must not outnumber requests");
  if (acked >= need) return "met";
  return asked - failed < need ? "impossible" : "pending";
}

/** During a move, a write needs both quorums, so that a read of either owner set finds it. */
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
