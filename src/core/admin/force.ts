/**
 * Where the members cannot agree on changes of the ring any more: why, the way out, and that way,
 * a ring that an administrator forces.
 *
 * Two rings never both stay in force by it. Before it is made
 * - those that vote must be unable to agree: whoever forgot its votes counts as nobody, since it
 *   votes only once all others have told it theirs, and they will not from an older generation;
 * - those named as lost must be just those that do not answer: so two survivors that hear each
 *   other, and are told at once, make the same ring;
 * - all others must have said that they know no later ring. So if anybody ever made this generation
 *   before, only lost nodes know of it, and no vote that was forgotten can matter in it;
 * - all of them must have heard of the generation to come: it frees those that forgot (recall.ts).
 * Lost nodes that come back after all, and whatever they agreed on, are fenced off by it. All but
 * one that had forced a ring itself, and died before anybody heard: it keeps that one to itself,
 * and has to be emptied.
 */

import { type Failed, failed } from "../base/failure.ts";
import type { Millis, NodeId } from "../base/ids.ts";
import { votersOf } from "../consensus/proposer.ts";
import type { NodeContext } from "../node-context.ts";
import { presentIn, type RingState } from "../ring/ring-state.ts";
import type { StateReport } from "./report.ts";

export interface ForceParts extends NodeContext {
  /** Asks every live node about itself; refused when too much is asked already. */
  reports(
    timeoutMs: Millis,
    refused: (why: Failed) => void,
    done: (reports: Reports) => void,
  ): void;
  /** Tells every live node which generation of rings comes next. */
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
      else done(failed("NOT_READY", "another ring has come into force; look at it, and try again"));
    });
  });
}

/** What keeps the members from agreeing, and what to do; `null` while they can. */
export function lockOf(council: Council): string | null {
  if (canAgree(council)) return null;
  const present = presentIn(council.state);
  const away = present.filter((node) => !council.isLive(node));
  const forgetful = present.filter((node) => council.isLive(node) && hasForgotten(council, node));
  const forgotten = `votes forgotten by ${forgetful.join(", ")}`;
  if (away.length === 0) return `${forgotten}: kvctl ring force lets them vote anew`;
  const why = `away: ${away.join(", ")}${forgetful.length === 0 ? "" : `; ${forgotten}`}`;
  return `${why}: bring back who is away, or, if lost for good, kvctl ring force --lost ${away}`;
}

function refusalOf(council: Council, lost: readonly NodeId[]): Failed | undefined {
  const { state, reports, isLive } = council;
  const present = lost.find((node) => reports.has(node));
  if (present !== undefined) {
    return failed("INVALID_ARGUMENT", `node ${present} answers, so it is not lost: stop it first`);
  }
  if (canAgree(council)) {
    const live = votersOf(state).filter(isLive);
    return failed("MAJORITY_LIVE", `nodes ${live.join(", ")} are live, and enough to agree`);
  }
  const others = presentIn(state).filter((node) => !lost.includes(node));
  const silent = others.filter((node) => !reports.has(node));
  if (silent.length > 0) {
    const message = `no answer from ${silent.join(", ")}: bring back who lives, name who is lost`;
    return failed("QUORUM_UNAVAILABLE", message);
  }
  const ahead = others.find((node) => (reports.get(node)?.epoch ?? 0) > state.epoch);
  if (ahead === undefined) return undefined;
  return failed("NOT_READY", `node ${ahead} has a later ring, which is on its way; try again`);
}

/** By a majority that knows its votes; or in a moment, where one has all others to tell it. */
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
