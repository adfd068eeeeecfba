/** Stub values for a `NodeContext`, so that a test sets only the fields that it needs. */

import { EventLoopMonitor } from "../../../src/core/base/event-loop.ts";
import type { NodeId } from "../../../src/core/base/ids.ts";
import { seededRandom } from "../../../src/core/base/random.ts";
import type { EffectSink, StoreOutcome, StoreWork } from "../../../src/core/events.ts";
import type { Message } from "../../../src/core/messages.ts";
import type { LivenessView, NodeContext } from "../../../src/core/node-context.ts";

export function stubContext(): Omit<NodeContext, "ring"> {
  return {
    self: 1,
    started: 1,
    random: seededRandom(1),
    effects: stubEffects([]),
    liveness: stubLiveness(),
    markers: { poll: (now, _node, _lane, dueAt) => (now < dueAt ? "pending" : "cleared") },
    health: stubHealth(),
    wallTime: (now) => now,
    clockSkewMs: () => 0,
    loop: new EventLoopMonitor(),
    startedOf: () => undefined,
    share: () => 1,
  };
}

export function stubHealth(
  isResponsive: (node: NodeId) => boolean = () => true,
): NodeContext["health"] {
  return {
    isResponsive,
    isAwaited: isResponsive,
    causeOf: () => undefined,
    rankOf: () => 0,
    relayFor: () => undefined,
    isRelay: () => false,
    reaches: () => true,
    expectReply: () => 0,
    roundTripMs: () => undefined,
    sendDelayMs: () => 0,
    congestedPeers: () => [],
    unreachablePeers: () => [],
    overloadMs: 0,
    baseLatencyMs: () => 0,
    commitMs: 0,
    hasSlowSyncs: false,
    contactVersion: 0,
  };
}

export function stubLiveness(isLive: (node: NodeId) => boolean = () => true): LivenessView {
  return {
    isLive,
    latencyMs: () => 1,
    meanLatencyMs: () => 1,
    recordSlowRequest: () => false,
    recordReply: () => {},
    recordTimeout: () => {},
  };
}

/** Appends messages to `sent`. Store operations complete at once with `answer`, if it is given. */
export function stubEffects(
  sent: Message[],
  answer?: (work: StoreWork) => StoreOutcome,
  now = () => 0,
): EffectSink {
  return {
    send: (_to, message) => void sent.push(message),
    store: (work, then) => answer && then(answer(work), now()),
    notice: () => {},
  };
}
