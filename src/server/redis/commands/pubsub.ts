/** The pub/sub commands. Channels belong to no database. */

import { sumCounts } from "../../../core/pubsub/pubsub.ts";
import type { SubscriptionKind } from "../../../core/pubsub/subscriptions.ts";
import type {
  Publication,
  PubSubAnswer,
  SubscriptionQuery,
} from "../../../core/pubsub-messages.ts";
import { commandError, limitError } from "../../../core/redis/errors.ts";
import { checkChannelSize, checkPublicationSize } from "../../../core/redis/publish.ts";
import type { Reply } from "../../../core/redis/reply.ts";
import { checkSupport } from "../../../core/ring/features.ts";
import type { Argv } from "../../../core/updates/redis-update.ts";
import { failureError } from "../failures.ts";
import type { Session } from "../session.ts";
import { connectionCommand, type SessionCommand, type SessionCommands } from "./session-command.ts";

export const pubsubCommands: SessionCommands = {
  subscribe: subscribeCommand("subscribe", "channel"),
  psubscribe: subscribeCommand("psubscribe", "pattern"),
  unsubscribe: unsubscribeCommand("unsubscribe", "channel"),
  punsubscribe: unsubscribeCommand("punsubscribe", "pattern"),
  publish: {
    arity: 3,
    kind: "publish",
    access: "write",
    check: (session, [channel = "", message = ""]) => {
      session.checkChannelAccess("publish", "channel", channel);
      checkPublicationSize({ channel, message });
      checkAvailable(session);
    },
    run: (session, [channel = "", message = ""]) => {
      // `MULTI` or earlier commands may have delayed this one since its check.
      checkAvailable(session);
      return publish(session, { channel, message });
    },
  },
  "pubsub|channels": connectionCommand(-2, (session, args) => {
    if (args.length > 1) throw commandError("wrong number of arguments for PUBSUB CHANNELS");
    args.forEach(checkChannelSize);
    return listNames(session, "channel", args);
  }),
  "pubsub|numpat": connectionCommand(2, async (session) => {
    return (await listNames(session, "pattern", [])).length;
  }),
  "pubsub|numsub": {
    ...connectionCommand(-2, async (session, names) => {
      const answers = await query(session, { subject: "subscribers", names });
      return names.flatMap((name, i) => [name, sumCounts(answers, i)]);
    }),
    check: (session, names) => checkNames(session, "pubsub|numsub", "channel", names),
  },
};

/** Resolves with the number of receivers. Messages are delivered in the order of the calls. */
export function publish({ server }: Session, { channel, message }: Publication): Promise<number> {
  return new Promise((done, reject) =>
    server.requests.callPubSub({ kind: "publish", channel, message, done }, (failure) =>
      reject(failureError(failure)),
    ),
  );
}

function subscribeCommand(command: string, kind: SubscriptionKind): SessionCommand {
  return {
    ...connectionCommand(-2, ({ subscriber }, names) =>
      confirmEach(names, (name) => {
        subscriber.add(kind, name);
        return [command, name, subscriber.count];
      }),
    ),
    check: (session, names) => checkNames(session, command, kind, names),
  };
}

function unsubscribeCommand(command: string, kind: SubscriptionKind): SessionCommand {
  return connectionCommand(-1, ({ subscriber }, given) => {
    const names = given.length > 0 ? given : [...subscriber.names[kind]];
    if (names.length === 0) return { type: "pushes", items: [[command, null, subscriber.count]] };
    return confirmEach(names, (name) => {
      subscriber.remove(kind, name);
      return [command, name, subscriber.count];
    });
  });
}

function confirmEach(names: Argv, change: (name: string) => Reply[]): Reply {
  return { type: "pushes", items: names.map(change) };
}

function checkNames(session: Session, command: string, kind: SubscriptionKind, names: Argv): void {
  for (const name of names) session.checkChannelAccess(command, kind, name);
  names.forEach(checkChannelSize);
  checkAvailable(session);
}

function checkAvailable({ server: { requests } }: Session): void {
  const { node } = requests;
  const ring = node.ring();
  const { state = "left" } = ring.members.find(({ id }) => id === node.id) ?? {};
  if (!node.isReady() || state === "joining" || state === "left" || node.pubsub.isRetiring()) {
    const message = `node ${node.id} is not a serving member of the cluster; use another node`;
    throw failureError({ code: "NOT_READY", applied: "no", message });
  }
  const refusal = checkSupport(ring, "redisPubSub", "pub/sub");
  if (refusal !== undefined) throw failureError(refusal);
}

function query(session: Session, what: SubscriptionQuery): Promise<readonly PubSubAnswer[]> {
  checkAvailable(session);
  return new Promise((done, reject) =>
    session.server.requests.callPubSub({ kind: "query", ...what, done }, (failure) =>
      reject(failureError(failure)),
    ),
  );
}

/** Returns the distinct channels or patterns in the cluster that the caller may access. */
async function listNames(session: Session, kind: SubscriptionKind, names: Argv): Promise<string[]> {
  const answers = await query(session, { subject: `${kind}s`, names });
  if (answers.some(({ isOverLimit }) => isOverLimit)) {
    const problem = `a node has too many ${kind}s to list, or the pattern is too slow to match`;
    throw limitError(`VALUE_TOO_LARGE applied=no ${problem}; use a narrower, simpler pattern`);
  }
  const all = new Set(answers.flatMap((answer) => answer.names));
  return [...all].filter((name) => session.mayAccessChannel(kind, name));
}
