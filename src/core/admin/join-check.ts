/**
 * Decides whether a join may also move replicas between the existing nodes (ring/node-groups.ts).
 * Such a join would not finish while one of them is down, stalled or full.
 */
import type { Millis, NodeId } from "../base/ids.ts";
import type { NodeContext } from "../node-context.ts";
import type { RingView } from "../ring/ring.ts";
import { currentMembers } from "../ring/ring-state.ts";
import type { ForceDeps } from "./force.ts";
import type { StateReport } from "./report.ts";

interface Timing {
  readonly now: Millis;
  readonly deadlineMs: Millis;
}

/** The share of a command's time that the reports may take. */
const reportTimeFraction = 0.2;

/** `unknown`: no checked owner is known to be down, stalled or full, but some did not report in time. */
export type CanReceive = "yes" | "no" | "unknown";

/** `joinDc` is the data centre of a joining node that the ring does not list yet. */
export function canAllOwnersReceive(
  context: NodeContext,
  reports: ReadonlyMap<NodeId, StateReport>,
  joinDc?: string,
): CanReceive {
  const { peers } = context;
  const owners = ownersOfChangingDcs(context.ring(), joinDc);
  if (owners.some((node) => !peers.isUp(node, "disk") || reports.get(node)?.diskFull)) return "no";
  return owners.every((node) => reports.has(node)) ? "yes" : "unknown";
}

/** The planner regroups a data centre only if a node joins it, or its replicas are moving. */
function ownersOfChangingDcs(ring: RingView, joinDc: string | undefined): NodeId[] {
  const { members, owners, moves } = ring.state;
  const changing = [
    ...members.filter(({ state }) => state === "joining").map(({ id }) => id),
    ...moves.flatMap(({ partition, to }) =>
      to.filter((node) => !owners[partition]!.includes(node)),
    ),
  ];
  const dcs = new Set([joinDc, ...changing.map((node) => ring.dcOf(node))]);
  return [...new Set(owners.flat())].filter((node) => dcs.has(ring.dcOf(node)));
}

/** `done` also gets the time that remains for the command. */
export function checkOwnersCanReceive(
  deps: ForceDeps & { now(): Millis },
  { now, deadlineMs, joinDc }: Timing & { readonly joinDc?: string },
  done: (canReceive: CanReceive, remaining: Timing) => void,
): void {
  const finish = (canReceive: CanReceive): void =>
    done(canReceive, { now: deps.now(), deadlineMs: now + deadlineMs - deps.now() });
  const { state } = deps.ring();
  // Up to n members hold every partition already.
  if (currentMembers(state).length <= state.n) finish("unknown");
  else
    deps.collectReports(
      reportTimeFraction * deadlineMs,
      () => finish("unknown"),
      (reports) => finish(canAllOwnersReceive(deps, reports, joinDc)),
    );
}
