/** Keeps background work from waiting for a peer whose disk has stalled. */
import type { LivenessView, NodeContext } from "../node-context.ts";

/**
 * Returns the context for moves, rebuilds and anti-entropy, in which a peer with a stalled disk is down.
 * Such a peer can save neither a ring nor data. Safety holds, as it does after any false suspicion.
 */
export function withStalledPeersDown(context: NodeContext): NodeContext {
  const { self, health, liveness } = context;
  const view: LivenessView = {
    isLive: (node) =>
      liveness.isLive(node) && (node === self || health.causeOf(node) !== "stalled-disk"),
    latencyMs: (node) => liveness.latencyMs(node),
    meanLatencyMs: (node) => liveness.meanLatencyMs(node),
    recordReply: (node, now, latencyMs) => liveness.recordReply(node, now, latencyMs),
    recordSlowRequest: (node, askedAt) => liveness.recordSlowRequest(node, askedAt),
    recordTimeout: (node, now) => liveness.recordTimeout(node, now),
  };
  return { ...context, liveness: view };
}
