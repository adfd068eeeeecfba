/** Which owner serves a request that the leader has refused. */
import { expect, test } from "vitest";
import { noBallot } from "../../../src/core/versions/ballots.ts";
import { keyNamed } from "./recorder.ts";
import { carriesRecords, increment, Scenario } from "./scenario.ts";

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
