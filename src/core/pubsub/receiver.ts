/** Serves pub/sub requests from this node's subscriptions, and detects lost batches. */
import type { Millis, NodeId } from "../base/ids.ts";
import type { MessageOf } from "../messages.ts";
import type { PubSubAnswer, SubscriptionQuery } from "../pubsub-messages.ts";
import { matchesChannel, Subscriptions } from "./subscriptions.ts";

/** The position in the batches of one peer's process. */
interface Position {
  readonly started: Millis;
  readonly sequence: number;
  readonly receivedAt: Millis;
}

/** Limits on the names in one answer, which must fit in a message. */
const namesMax = 1 << 20;
const nameBytesMax = 32 << 20;
/** Two nodes' monotonic clocks may differ in rate by this fraction. */
const clockDriftMax = 0.01;

export class PubSubReceiver {
  readonly subscriptions = new Subscriptions();
  readonly #positions = new Map<NodeId, Position>();

  /** Returns undefined for a batch that is repeated, or that a later one has overtaken. */
  deliver(now: Millis, from: NodeId, batch: MessageOf<"publish">): PubSubAnswer | undefined {
    const { started, sequence, idleMs, publications } = batch;
    const known = this.#positions.get(from);
    if (known !== undefined && started < known.started) return undefined;
    const last = known?.started === started ? known : { sequence: 0, receivedAt: -Infinity };
    if (sequence < last.sequence) return undefined;
    if (sequence > last.sequence) {
      // A subscriber missed nothing if it came after the lost batches, and got no earlier one.
      const lostBy = Math.max(now - idleMs * (1 - clockDriftMax), last.receivedAt);
      this.subscriptions.disconnect(lostBy, `messages from node ${from} were lost`);
    }
    const next = sequence + Math.sign(publications.length);
    this.#positions.set(from, { started, sequence: next, receivedAt: now });
    const counts = publications.map((one) => this.subscriptions.deliver(one.channel, one.message));
    return { names: [], counts, isOverLimit: false };
  }

  query({ subject, names: given }: SubscriptionQuery): PubSubAnswer {
    if (subject === "subscribers") {
      const counts = given.map((channel) => this.subscriptions.subscriberCount(channel));
      return { names: [], counts, isOverLimit: false };
    }
    const [pattern] = given;
    const names: string[] = [];
    let bytes = 0;
    for (const name of this.subscriptions.names(subject === "channels" ? "channel" : "pattern")) {
      const isMatch = pattern === undefined || matchesChannel(pattern, name);
      if (isMatch === false) continue;
      bytes += name.length;
      if (isMatch === undefined || bytes > nameBytesMax || names.push(name) > namesMax)
        return { names: [], counts: [], isOverLimit: true };
    }
    return { names, counts: [], isOverLimit: false };
  }
}
