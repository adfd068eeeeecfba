/** Tests pub/sub commands on a node that starts, joins or leaves. */
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { NodeServer } from "../../../src/server/running-node.ts";
import { ok, queued, RedisFixture } from "./redis-fixture.ts";
import { RespClient } from "./resp-client.mjs";

const pong = { type: "+", text: "PONG" };
const redis = "127.0.0.1:0";
const hiddenPublish = ["EVAL", "return redis.call('pub' .. 'lish', 'c', 'm')", 0];
let fixture: RedisFixture;

beforeEach(() => {
  fixture = new RedisFixture();
});
afterEach(() => {
  vi.restoreAllMocks();
  return fixture.close();
});

test("pub/sub commands wait while the node starts, and other commands are answered", async () => {
  await fixture.startCluster([{}]);
  const remote = await fixture.redis(0);
  await remote.call("SUBSCRIBE", "c");
  const connections = [
    [["SUBSCRIBE", "own"]],
    [["PUBSUB", "NUMSUB", "c"]],
    [["MULTI"], ["PUBLISH", "other", "m"], ["EXEC"]],
    [
      ["EVAL", "return redis.call('publish', 'c', 1)", 0],
      ["PUBLISH", "c", 2],
      ["PUBLISH", "c", 3],
    ],
  ];
  const replies: Promise<unknown>[] = [];
  const { start } = NodeServer;
  vi.spyOn(NodeServer, "start").mockImplementation(async (deps) => {
    for (const commands of connections) {
      const client = await RespClient.connect(deps.redisUrl!);
      replies.push(Promise.all(commands.map((argv) => client.call(...argv))));
    }
    const other = await RespClient.connect(deps.redisUrl!);
    expect(await other.call("PING")).toEqual(pong);
    expect(await other.call("EVAL", "return 1", 0)).toBe(1);
    return start(deps);
  });
  await fixture.start("n2", { join: [fixture.nodes[0]!.address], redis });
  expect(await Promise.all(replies)).toEqual([
    [["subscribe", "own", 1]],
    [["c", 1]],
    [ok, queued, [0]],
    [0, 1, 1],
  ]);
  for (const text of ["1", "2", "3"]) expect(await remote.read()).toEqual(["message", "c", text]);
});

test("a node serves pub/sub while its join is staged", async () => {
  const { nodes } = await fixture.startCluster([{}]);
  nodes.push(await fixture.start("n2", { join: [nodes[0]!.address], stage: true, redis }));
  const subscribers = [await fixture.redis(0), await fixture.redis(1)];
  for (const one of subscribers)
    expect(await one.call("SUBSCRIBE", "c")).toEqual(["subscribe", "c", 1]);
  for (const node of [0, 1]) {
    await (await fixture.redis(node)).call("PUBLISH", "c", node);
    for (const one of subscribers) expect(await one.read()).toEqual(["message", "c", `${node}`]);
  }
});

test("a node that leaves closes its pub/sub connections without an error reply", async () => {
  const { nodes } = await fixture.startCluster([{ n: 1 }, {}]);
  const [subscriber, publisher] = [await fixture.redis(1), await fixture.redis(1)];
  const other = await fixture.redis(1);
  await subscriber.call("SUBSCRIBE", "c");
  await publisher.call("PUBLISH", "other", "m");
  const admin = await nodes[0]!.client();
  await admin.admin("leave", { node: nodes[1]!.address });
  await admin.close();
  expect(await subscriber.read()).toBeUndefined();
  for (const argv of [
    ["PUBLISH", "c", "m"],
    ["PSUBSCRIBE", "*"],
    ["PUBSUB", "NUMPAT"],
    ["EVAL", "return redis.call('PUBLISH', 'c', 'm')", 0],
    ["EVAL", "return redis.call('PUBLISH', 'c', 'm')", 1, "k"],
    hiddenPublish,
  ]) {
    const client = await fixture.redis(1);
    const replies = [client.call("PING"), client.call(...argv), client.call("PING")];
    expect(await Promise.all(replies)).toEqual([pong, undefined, undefined]);
  }
  expect(await publisher.read()).toBeUndefined();
  const client = await fixture.redis(1);
  expect(await client.call("EVAL", "return 1", 0)).toBe(1);
  const exec = [client.call("MULTI"), client.call(...hiddenPublish), client.call("EXEC")];
  expect(await Promise.all(exec)).toEqual([ok, queued, undefined]);
  const replies = [other.call("MULTI"), other.call("PUBLISH", "c", "m"), other.call("EXEC")];
  expect(await Promise.all(replies)).toEqual([ok, queued, undefined]);
});
