/** Redis pub/sub in a random run. A subscriber must get a gap-free run of each publisher's messages. */
import { faultConditions, settleMs } from "../model/conditions.ts";
import type { Operation } from "./key-operations.ts";
import { connect, openRedis } from "./listener-operations.ts";

const messagesPerPublisher = 12;
const pauseMsMax = 150;
/** An idle node announces its last batch well within this time. */
const announceMsMax = 1_500;

export const pubsubOperations: Record<string, Operation> = {
  "redis-pubsub": async (caller, name) => {
    const { model, network } = caller;
    const { cluster } = network;
    const connections = [0, 1, 2].flatMap(() => connect(caller, name, "get") ?? []);
    const [own, ...publishers] = connections;
    if (own === undefined) return;
    const via = connections.flatMap(({ attempt }) => attempt.via!);
    const channel = `channel${model.newId()}`;
    const received: number[][] = publishers.map(() => []);
    const counted: number[][] = publishers.map(() => []);
    const acknowledged = publishers.map(() => 0);
    let isDisconnected = false;
    const fail = (problem: string): void => {
      const runs = JSON.stringify(received);
      model.violations.push(
        `a subscriber ${problem}: ${runs} (its node and the publishers': ${via})`,
      );
    };

    const publishAll = async ({ attempt, send }: typeof own, publisher: number): Promise<void> => {
      await model.attempt(attempt, async () => {
        const { run } = await send(async (...node) => openRedis(...node));
        for (let number = 0; number < messagesPerPublisher; number++) {
          const reply = await send(() => run(["publish", channel, `${publisher} ${number}`]));
          acknowledged[publisher] = number + 1;
          if (reply === ":1\r\n") counted[publisher]!.push(number);
          else if (reply !== ":0\r\n") fail(`was counted as ${reply}`);
          await cluster.pause(caller.random.below(pauseMsMax));
        }
      });
    };

    const start = cluster.timeline.now;
    const { result: subscriber } = await model.attempt(own.attempt, () =>
      own.send(async (...node) => {
        const { session, run } = openRedis(...node);
        session.subscriber.sink = {
          push: (encoded) => {
            const [publisher, number] = encoded.split("\r\n").at(-2)!.split(" ").map(Number);
            received[publisher!]!.push(number!);
          },
          disconnect: () => {
            isDisconnected = true;
          },
        };
        await run([caller.pick(["subscribe", "psubscribe"])!, channel]);
        return session.subscriber;
      }),
    );
    if (subscriber === undefined) return;
    await Promise.all(publishers.map(publishAll));
    await cluster.pause(announceMsMax);
    subscriber.close();

    const end = cluster.timeline.now;
    const { conditions } = model;
    const node = via[0]!;
    const hadFault = (nodes: readonly number[]): boolean =>
      conditions.heldAt(nodes, faultConditions, start - settleMs, end) ||
      conditions.heldAt(
        nodes.filter((id) => via.includes(id)),
        ["unavailable"],
        start,
        end,
      );
    // A gap in the batches of any node disconnects the subscribers of every channel.
    const senders = cluster.newestRing.members
      .map(({ id }) => id)
      .filter((id) => cluster.wire.hasDeliveredPublish(id, node, start));
    const mayHaveMissed =
      hadFault([node, ...senders]) || (cluster.wire.publishGapAt.get(node) ?? 0) >= start;
    if (isDisconnected && !conditions.exemptions.applies("pubsub-lost-message", mayHaveMissed))
      fail("was disconnected without a fault");
    received.forEach((numbers, publisher) => {
      const isHealthy = !hadFault([node, ...publishers[publisher]!.attempt.via!]);
      if (numbers.some((number, i) => number !== i)) fail("got a gap, a repeat or a wrong order");
      else if (counted[publisher]!.some((number) => number >= numbers.length))
        fail("was counted for a message that it did not get");
      else if (isHealthy && !isDisconnected && numbers.length < acknowledged[publisher]!)
        fail("missed the last messages, and stayed connected");
    });
  },
};
