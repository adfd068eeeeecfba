/** Redis commands on the head of a log. */
import { afterAll, expect, test } from "vitest";
import { RedisFixture } from "./redis-fixture.ts";

const fixture = new RedisFixture();
afterAll(() => fixture.close());

test("EXPIRE and PERSIST keep a log's ID, and SET drops it", async () => {
  await fixture.startCluster([{ n: 1 }]);
  const redis = await fixture.redis();
  await redis.call("get", "log");
  await using client = await fixture.nodes[0]!.client();
  const bucket = client.bucket("redis0");
  await bucket.append("log", "first");
  await using reader = bucket.readLog("log", { follow: true });
  const follower = reader[Symbol.asyncIterator]();
  expect((await follower.next()).value[0]).toBe(1);
  const expire = ["expire", "log", "600"];
  const changes = [[expire], [expire, ["persist", "log"]], [["getex", "log", "ex", "600"]]];
  for (const commands of changes) {
    for (const command of commands) expect(Number(await redis.call(...command))).toBeGreaterThan(0);
    const number = await bucket.append("log", "next");
    expect((await follower.next()).value[0]).toBe(number);
  }
  await redis.call("set", "log", "4");
  await expect(follower.next()).rejects.toMatchObject({ code: "RANGE_INVALID" });
});
