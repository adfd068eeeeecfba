/**
 * Decides whether a join may also move replicas between the existing nodes (ring/node-groups.ts).
 * Such a join would not finish while one of them is down, stalled or full.
 */
import type { Millis, NodeId } from "../base/ids.ts";
import { withStalledPeersDown } from "../health/stalled-peers.ts";
import type { NodeContext } from "../node-context.ts";
import { currentMembers } from "../ring/ring-state.ts";
import type { ForceDeps } from "./force.ts";
import type { StateReport } from "./report.ts";

interface Timing {
  readonly now: Millis;
  readonly deadlineMs: Millis;
}

/** The share of a command's time that the reports may take. */
const reportTimeFraction = 0.2;

export function canAllOwnersReceive(
  context: NodeContext,
  reports: ReadonlyMap<NodeId, StateReport>,
): boolean {
  const { liveness } = withStalledPeersDown(context);
  const owners = new Set(context.ring().state.owners.flat());
  return [...owners].every(
    (node) => liveness.isLive(node) && reports.get(node)?.diskFull === false,
  );
}

/** `done` also gets the time that remains for the command. */
export function checkOwnersCanReceive(
  deps: ForceDeps & { now(): Millis },
  { now, deadlineMs }: Timing,
  done: (canReceive: boolean, remaining: Timing) => void,
): void {
  const finish = (canReceive: boolean): void =>
    done(canReceive, { now: deps.now(), deadlineMs: now + deadlineMs - deps.now() });
  const { state } = deps.ring();
  // Up to n members hold every partition already.
  if (currentMembers(state).length <= state.n) finish(false);
  else
    deps.collectReports(
      reportTimeFraction * deadlineMs,
      () => finish(false),
      (reports) => finish(canAllOwnersReceive(deps, reports)),
    );
}
