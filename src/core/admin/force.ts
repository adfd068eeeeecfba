/**
 * Diagnoses a lost voter quorum and implements `ring force`, which starts a new generation without
 * consensus.
 *
 * These preconditions prevent two rings from staying in effect:
 * - The voters have no quorum. A node in vote recovery does not count: it needs a reply from every
 *   other voter, and the survivors will not reply for an older generation.
 * - The nodes named as lost are exactly those that do not answer. Two connected survivors that run
 *   the command concurrently therefore compute the same ring.
 * - No survivor reports a newer ring. If this generation was created before, only lost nodes know
 *   it, so no survivor can have lost a vote in it.
 * - The new generation is announced to the survivors first, so that installing it ends their vote
 *   recovery (consensus/vote-recovery.ts).
 *
 * The new generation fences off lost nodes that return, and any epochs they agreed on. The
 * exception is a node that forced its own ring and crashed before sending it. That node keeps its
 * ring and must be wiped.
 */

import { type Failed, failed } from "../base/failure.ts";
import type { Millis, NodeId } from "../base/ids.ts";
import { votersOf } from "../consensus/proposer.ts";
import type { NodeContext } from "../node-context.ts";
import { presentIn, type RingState } from "../ring/ring-state.ts";
import type { StateReport } from "./report.ts";

export interface ForceParts extends NodeContext {
  /** Collects a state report from every live node. Fails if too many surveys are running. */
  reports(
    timeoutMs: Millis,
    refused: (why: Failed) => void,
    done: (reports: Reports) => void,
  ): void;
  /** Announces the next generation to every live node. */
  announce(generation: number, done: () => void): void;
  force(lost: readonly NodeId[], done: (outcome: RingState | Failed) => void): void;
}

type Reports = ReadonlyMap<NodeId, StateReport>;

interface Council {
  readonly state: RingState;
  readonly reports: Reports;
  isLive(node: NodeId): boolean;
}

export function forceRing(
  parts: ForceParts,
  { lost, timeoutMs }: { readonly lost: readonly NodeId[]; readonly timeoutMs: Millis },
  done: (outcome: RingState | Failed) => void,
): void {
  parts.reports(timeoutMs, done, (reports) => {
    const { state } = parts.ring();
    const isLive = (node: NodeId): boolean => parts.liveness.isLive(node) && !lost.includes(node);
    const refusal = refusalOf({ state, reports, isLive }, lost);
    if (refusal !== undefined) {
      done(refusal);
      return;
    }
    parts.announce(state.generation + 1, () => {
      if (parts.ring().state.epoch === state.epoch) parts.force(lost, done);
      else done(failed("NOT_READY", "the ring changed during the command; check it and try again"));
    });
  });
}

/** Returns the reason and the remedy if the voters have no quorum, otherwise null. */
export function lockOf(council: Council): string | null {
  if (canAgree(council)) return null;
  const present = presentIn(council.state);
  const away = present.filter((node) => !council.isLive(node));
  const forgetful = present.filter((node) => council.isLive(node) && hasForgotten(council, node));
  const forgotten = `nodes in vote recovery: ${forgetful.join(", ")}`;
  if (away.length === 0) return `${forgotten}; run kvctl ring force to let them vote again`;
  const why = `nodes down: ${away.join(", ")}${forgetful.length === 0 ? "" : `; ${forgotten}`}`;
  return `${why}; restart the down nodes or, if they are lost, run kvctl ring force --lost ${away}`;
}

function refusalOf(council: Council, lost: readonly NodeId[]): Failed | undefined {
  const { state, reports, isLive } = council;
  const present = lost.find((node) => reports.has(node));
  if (present !== undefined) {
    return failed(
      "INVALID_ARGUMENT",
      `node ${present} is running; stop it before declaring it lost`,
    );
  }
  if (canAgree(council)) {
    const live = votersOf(state).filter(isLive);
    return failed("MAJORITY_LIVE", `nodes ${live.join(", ")} are live and form a voter quorum`);
  }
  const others = presentIn(state).filter((node) => !lost.includes(node));
  const silent = others.filter((node) => !reports.has(node));
  if (silent.length > 0) {
    const message = `no answer from nodes ${silent.join(", ")}; restart them or add them to --lost`;
    return failed("QUORUM_UNAVAILABLE", message);
  }
  const ahead = others.find((node) => (reports.get(node)?.epoch ?? 0) > state.epoch);
  if (ahead === undefined) return undefined;
  return failed("NOT_READY", `node ${ahead} has a newer ring that is still propagating; try again`);
}

/** True if a majority can vote now, or if all voters are live and at most one must recover. */
function canAgree(council: Council): boolean {
  const voters = votersOf(council.state);
  const live = voters.filter((node) => council.isLive(node));
  const forgetful = live.filter((node) => hasForgotten(council, node));
  const isTold = live.length === voters.length && forgetful.length <= 1;
  return isTold || live.length - forgetful.length > voters.length / 2;
}

function hasForgotten({ reports }: Council, node: NodeId): boolean {
  return reports.get(node)?.hasForgottenVotes === true;
}
