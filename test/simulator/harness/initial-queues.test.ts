import { expect, test } from "vitest";
import { InitialQueues } from "./initial-queues.ts";
import { Timeline } from "./timeline.ts";

test.each([
  [1_900, ["member", "joiner"]],
  [2_100, ["member"]],
])("a node that starts after %i ms gets what a running node still queues", async (ms, expected) => {
  const timeline = new Timeline();
  const queues = new InitialQueues(timeline, [1, 2]);
  const sent: string[] = [];
  queues.send(1, 3, () => sent.push("joiner"));
  queues.send(2, 3, () => sent.push("joiner, from a stopped node"));
  queues.send(1, 2, () => sent.push("member"));
  queues.onExit(2);
  await timeline.runUntil(timeline.now + ms);
  queues.onStarted(3);
  expect(sent).toEqual(expected);
});
