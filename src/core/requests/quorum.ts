/** Decides whether a quorum is met, still pending or impossible. */
import { assert } from "../../../native-free-engine/base/assert.ts";

export type Verdict = "pending" | "met" | "impossible";

export interface Tally {
  readonly need: number;
  readonly asked: number;
  readonly acked: number;
  readonly failed: number;
}

/** Works from counts alone, so a test can enumerate every outcome for every n up to 7. */
export function judge({ need, asked, acked, failed }: Tally): Verdict {
  assert(acked + failed <= asked, "replies must not outnumber requests");
  if (acked >= need) return "met";
  return asked - failed < need ? "impossible" : "pending";
}

/** During a move, a write needs both quorums, so that a read of either owner set finds it. */
export function judgeJointly(present: Tally, future: Tally | undefined): Verdict {
  const one = judge(present);
  if (future === undefined) return one;
  const other = judge(future);
  if (one === "impossible" || other === "impossible") return "impossible";
  return one === "met" && other === "met" ? "met" : "pending";
}
