/** Tests the retries of kvctl's bulk commands, with fake connections and fake timers. */
import { beforeEach, expect, test } from "vitest";
import { OutageRetries } from "../../../src/client/dispatch/outage-retries.ts";
import { useFakeTimers } from "../../support/fake-timers.ts";
import { refusal, stored } from "../fake-node.ts";
import {
  advanceTime,
  createDispatcher,
  putCommand,
  requestFor,
  trackOutcome,
} from "./fake-connections.ts";

beforeEach(() => useFakeTimers("setInterval", "clearInterval", "performance"));

function startWrite(timeoutMs: number) {
  const outageRetries = new OutageRetries(5000);
  const { calls, connections } = createDispatcher(1, { hedge: false, outageRetries });
  const outcome = trackOutcome(calls.run(requestFor(putCommand, { timeoutMs })));
  return { outcome, node: connections[0] };
}

test("a write outlasts timeouts and lost quorums with one operation ID", async () => {
  const { outcome, node } = startWrite(60_000);
  for (let i = 0; i < 14; i++) {
    node.answer(refusal(i < 2 ? "WRITE_TIMEOUT" : "QUORUM_UNAVAILABLE"));
    await advanceTime(510);
  }
  node.answer(stored);
  await advanceTime(5);
  expect(outcome.error).toBe(undefined);
  expect(node.sent).toHaveLength(15);
  for (const [i, { command }] of node.sent.entries()) {
    const operation = { ...putCommand.operation, retried: i > 0 };
    expect(command).toMatchObject({ deadlineMs: 4950, operation });
  }
});

test("the last error is reported when the timeout leaves no time for a retry", async () => {
  const { outcome, node } = startWrite(2000);
  await advanceTime(1995);
  node.answer(refusal("QUORUM_UNAVAILABLE"));
  await advanceTime(5);
  expect(outcome.error).toMatchObject({ code: "QUORUM_UNAVAILABLE" });
});

test.each(["QUORUM_UNAVAILABLE", "FORBIDDEN"])("%s at the start is not retried", async (code) => {
  const { outcome, node } = startWrite(60_000);
  node.answer(refusal(code));
  await advanceTime(5);
  expect(outcome.error).toMatchObject({ code });
});
