/** Which owner serves a request that the leader has refused. */
import { assert, expect, test } from "vitest";
import { noBallot } from "../../../src/core/versions/ballots.ts";
import { commandFor, keyNamed } from "./recorder.ts";
import { carriesRecords, get, increment, Scenario } from "./scenario.ts";

test("a refused request skips an owner that cannot reach the leader", async () => {
  const scenario = await Scenario.start();
  const { cluster, recorder, name } = scenario;
  const [leader, second, third] = scenario.owners;
  cluster.network.cut(leader, second);
  cluster.network.cut(second, leader);
  await cluster.run(6_000);
  await scenario.call(leader, increment);
  scenario.block((_from, to, { kind }) => to === leader && kind === "forward");
  // The leader's next write is still in flight when another owner runs for the refused request.
  const refuse = cluster.intercept;
  cluster.intercept = (from, to, message, send) => {
    if (from !== leader || !carriesRecords(message)) return refuse(from, to, message, send);
    cluster.timeline.after(150, send);
    return true;
  };
  const calls = [leader, third].map((node) => recorder.send(node, name, increment, 4_000));
  expect(await scenario.settle(Promise.all(calls))).toMatchObject([
    { outcome: "ok", result: 2 },
    { outcome: "ok", result: 3 },
  ]);
  expect(recorder.check()).toEqual([]);
});

test("a copy of a claim that crosses its reply does not depose the leader again", async () => {
  const scenario = await Scenario.start();
  const { cluster } = scenario;
  const [leader, claimant] = scenario.owners;
  await scenario.call(leader, increment);
  await cluster.run(1_000);
  const partition = cluster.coreOf(leader).ring.partitionOf(keyNamed(scenario.name));
  const requests = [{ kind: "claim", id: 1, partition, ballot: noBallot }] as const;
  const leadsAfterClaim = async () => {
    const message = { kind: "ballot-requests", requests } as const;
    cluster.inject(leader, { kind: "message", from: claimant, epoch: cluster.ring.epoch, message });
    await cluster.run(200);
    const leads = cluster.coreOf(leader).leaderCount > 0;
    await scenario.call(leader, increment);
    return leads;
  };
  expect([await leadsAfterClaim(), await leadsAfterClaim()]).toEqual([false, true]);
  await cluster.run(500);
  expect(await leadsAfterClaim()).toBe(false);
});

test("a request that waits for a lock returns to the owner that refused it, once that one leads", async () => {
  const scenario = await Scenario.start();
  const { cluster, recorder, name } = scenario;
  const [first, second] = scenario.owners;
  const command = commandFor(cluster, name, increment, 1_000, 4_000);
  assert(command.kind === "update");
  const { key, operation: attempt } = command;
  const lock = { attempt, primary: key.bytes, waits: true, ageMs: 0, valueBytesMax: 1_000 };
  scenario.block((_from, to, { kind }) => to === first && kind === "forward");
  await scenario.settle(cluster.request(second, { ...command, update: { kind: "lock", ...lock } }));
  const read = recorder.send(second, name, get, 4_000);
  await cluster.run(200);
  const forwarded: string[] = [];
  scenario.drop((from, to, message) => {
    if (from === second && to === first && message.kind === "forward")
      forwarded.push(message.command.kind);
    return false;
  });
  void recorder.send(first, name, get, 4_000);
  await cluster.run(400);
  expect(forwarded).toEqual(["get"]);
  expect(await scenario.settle(read)).toMatchObject({ outcome: "ok" });
});
