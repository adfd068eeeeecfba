/** Decides whether a call was allowed to fail. */
import type { NodeId } from "../../../src/core/base/ids.ts";
import { deadlineMsDefault } from "../../../src/core/base/limits.ts";
import { type Conditions, catchUpMs, faultConditions, type Span, settleMs } from "./conditions.ts";
import { isWrite, type KeyCall } from "./history.ts";

export interface Attempt {
  readonly operation: string;
  /** Describes the call in a violation. Default: `operation`. */
  readonly subject?: string;
  /** `admin` calls may need every node. */
  readonly access: "read" | "write" | "delete" | "admin";
  readonly timeoutMs: number;
  /** The nodes that the caller can use. Undefined if it follows the ring. */
  readonly via: readonly NodeId[] | undefined;
  /** For a transaction, the calls of its bucket that were pending when it began. */
  readonly earlierCalls?: number;
  /** The history of the call's key, if it is in an ordinary bucket. */
  readonly keyCalls?: readonly KeyCall[] | undefined;
}

export interface Failure extends Attempt {
  readonly start: number;
  readonly end: number;
  readonly code: string;
  readonly message: string;
}

/**
 * Without a fault, no call fails, also during a membership change or with a wrong clock. With a
 * majority of owners up, calls succeed once the fault is detected. A full disk fails only writes,
 * with an error that names DISK_FULL.
 */
export function isExcused(failure: Failure, conditions: Conditions): boolean {
  const { start, end, access, via, timeoutMs, code, message } = failure;
  const from = start - settleMs;
  const unavailable = conditions.during(["unavailable"], from, end);
  if (via?.every((id) => unavailable.some(({ node }) => node === id))) return true;
  // A backup reads every owner, so it waits for a rolling restart and for rebuilds.
  const isBusy =
    unavailable.some(({ to }) => to !== Number.POSITIVE_INFINITY) ||
    conditions.held("rebuilding", from, end);
  if (failure.operation === "backup" && isBusy) return true;
  // A node that has restarted does not vouch for a key's absence until it has caught up.
  if (isDegradation(failure) && conditions.during(faultConditions, 0, end).length > 0) return true;
  if (isDegradation(failure) && conditions.held("skipped-epochs", start, end)) return true;
  // After a rolling restart, the other owners vouch for it, unless one of them leaves meanwhile.
  const recent = conditions.during(["unavailable"], start - catchUpMs, end);
  const hasEnded = ({ to }: Span): boolean => to !== Number.POSITIVE_INFINITY;
  if (isDegradation(failure) && recent.some(hasEnded) && !recent.every(hasEnded)) return true;
  // A replica that is rebuilt after a crash does not count towards the quorum of a listing.
  const rebuilds = conditions.during(["rebuilding"], start, end);
  const followsCrash = ({ node, from: began }: Span): boolean =>
    conditions.during(["down"], began - settleMs, began).some((down) => down.node === node);
  if (message.includes("required owners answered") && rebuilds.some(followsCrash)) return true;
  // During a move between data centres, each step needs a majority in both. An earlier transaction
  // then holds its primary for up to eight round trips, which is 1.7 s.
  const isQueued = code === "CONFLICT" && (failure.earlierCalls ?? 0) >= 3;
  if (
    isQueued &&
    conditions.held("moving", start, end) &&
    conditions.held("several-dcs", start, end)
  )
    return true;
  const faults = conditions.during(faultConditions, from, end);
  if (faults.length === 0) return timeoutMs < deadlineMsDefault;
  const isSteady = (span: Span): boolean => span.from <= from && span.to >= end;
  const has = (wanted: Span["condition"]) => faults.some(({ condition }) => condition === wanted);
  if (timeoutMs < deadlineMsDefault || access === "admin" || !faults.every(isSteady)) return true;
  if (has("disturbed") || has("delayed") || has("paused")) return true;
  if (has("down") && conditions.during(["no-majority", "rebuilding"], from, end).length > 0)
    return true;
  const storesValue = access === "write" || (access === "delete" && hasConcurrentWrite(failure));
  return has("full") && storesValue && conditions.exemptions.applies("full-disk", failure);
}

/** A delete keeps the value of a concurrent write, and sends it to the other replicas. */
function hasConcurrentWrite({ keyCalls = [], start, end }: Failure): boolean {
  return keyCalls.some(
    (call) => isWrite(call) && call.kind !== "delete" && call.start <= end && call.end >= start,
  );
}

/** `clear` reports a degraded delete as an error. */
export function isDegradation({ code, message }: Failure): boolean {
  return code === "degraded" || message.includes("too few owners of a key replied");
}
