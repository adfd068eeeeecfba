/**
 * Decides the liveness and readiness probes. Both ignore stopped peers: restarting a node does not
 * repair another one, and the last live node still serves requests with r = 1 and w = 1.
 */
import type { Member } from "../../core/ring/ring-state.ts";

/** A node's lifecycle phase. While the node runs, this is its membership state. */
export type NodePhase =
  | "starting"
  | "connecting"
  | Member["state"]
  | "stopping"
  | "log-failed"
  | "core-failed";

/** The probes are public, so the reasons contain no paths or addresses. */
const unreadyReasons: Readonly<Record<NodePhase, string | undefined>> = {
  starting: "NOT_READY: the node is starting",
  connecting: "NOT_READY: the node is connecting to its peers",
  joining: 'NOT_READY: the node is waiting to join; run "kvctl commit" on a member',
  member: undefined,
  leaving: undefined,
  left: "NOT_READY: the node is no longer a member of the cluster",
  stopping: "NOT_READY: the node is stopping",
  "log-failed": "LOG_FAILED: the node cannot write its data; check the disk and restart the node",
  "core-failed": "INTERNAL: the node is stopping after an internal error; restart the node",
};

/** Returns why the node needs a restart, or undefined if it does not. */
export function livenessFailure(phase: NodePhase): string | undefined {
  return phase === "log-failed" || phase === "core-failed" ? unreadyReasons[phase] : undefined;
}

/** Returns why the node cannot serve requests, or undefined if it can. */
export function readinessFailure(phase: NodePhase): string | undefined {
  return unreadyReasons[phase];
}
