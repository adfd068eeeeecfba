/** Which owner serves a request that the leader has refused. */
import { expect, test } from "vitest";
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
