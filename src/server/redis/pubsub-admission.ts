/**
 * Delays pub/sub commands on a starting node, and closes their connection on a leaving one. Neither
 * replies with an error: Redis has none here, so clients do not retry it, and some exit.
 */
import { sleep } from "../../../native-free-engine/base/real-timers.ts";
import { departureReason, type PubSubPhase } from "../../core/pubsub/pubsub.ts";
import type { Session } from "./session.ts";

const startPollIntervalMs = 20;

export function pubSubPhaseOf({ server: { requests } }: Session): PubSubPhase {
  return requests.isReady ? requests.node.pubsub.phase() : "starting";
}

/** Also resolves when the node ends the connection. */
export async function waitForPubSubStart(session: Session): Promise<void> {
  while (pubSubPhaseOf(session) === "starting" && session.subscriber.sink !== undefined)
    await sleep(startPollIntervalMs);
}

/**
 * Returns the reply of `run`, or closes the connection and returns an empty string. The command has
 * then had no effect, so the client may resend it. Until then, no later command may start.
 */
export function admitPubSub(
  session: Session,
  run: () => string | Promise<string>,
): string | Promise<string> {
  const phase = pubSubPhaseOf(session);
  if (phase === "serving") return run();
  if (phase === "starting" && session.subscriber.sink !== undefined)
    return waitForPubSubStart(session).then(() => admitPubSub(session, run));
  session.subscriber.disconnect(departureReason);
  return "";
}
