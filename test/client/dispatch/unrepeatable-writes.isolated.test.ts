/** Tests the dispatch of writes that nodes do not deduplicate, with fake connections and timers. */
import { beforeEach, describe, expect, test } from "vitest";
import { OutageRetries } from "../../../src/client/dispatch/outage-retries.ts";
import { useFakeTimers } from "../../support/fake-timers.ts";
import { refusal } from "../fake-node.ts";
import {
  advanceTime,
  createDispatcher,
  getCommand,
  putCommand,
  requestFor,
  trackOutcome,
} from "./fake-connections.ts";

beforeEach(() => useFakeTimers("setInterval", "clearInterval", "performance"));

const consistent = { bucket: { home: "dc1" } };
const updateCommand = (update) => ({ ...putCommand, kind: "update", update });

function start(request, options = {}) {
  const { calls, connections } = createDispatcher(2, options);
  const [first, second] = connections;
  return { outcome: trackOutcome(calls.run(request)), first, second };
}

describe.each([
  ["an increment", requestFor(updateCommand({ kind: "increment", by: 1 }))],
  ["a put in a consistent bucket", requestFor(putCommand, consistent)],
])("%s", (_name, request) => {
  test("is not resent after a lost connection", async () => {
    const { outcome, first, second } = start(request);
    first.disconnect();
    await advanceTime(5);
    expect(outcome.error).toMatchObject({ code: "CONNECTION_LOST", applied: "maybe" });
    expect(second.sent).toEqual([]);
  });

  test("is resent as a first attempt after a refusal", () => {
    const { first, second } = start(request);
    first.answer({ ...refusal("CLOSED"), applied: "no" });
    expect(second.sent[0].command.operation.retried).toBe(false);
  });

  test("fails after 1.6 s of silence, without a hedge", async () => {
    const { outcome, first, second } = start(request);
    first.markResponsive();
    await advanceTime(1590);
    expect(outcome.error).toBe(undefined);
    await advanceTime(20);
    expect(outcome.error).toMatchObject({ code: "WRITE_TIMEOUT", applied: "maybe" });
    expect(second.sent).toEqual([]);
  });

  test("is not repeated by outage retries", async () => {
    const { outcome, first, second } = start(request, { outageRetries: new OutageRetries(1000) });
    first.answer({ ...refusal("WRITE_TIMEOUT"), applied: "maybe" });
    await advanceTime(1000);
    expect(outcome.error).toMatchObject({ applied: "maybe" });
    expect(first.sent.length + second.sent.length).toBe(1);
  });
});

test.each([
  ["a delete", requestFor(updateCommand({ kind: "delete", condition: undefined }))],
  ["a consistent read", requestFor(getCommand, consistent)],
])("%s fails over from a silent node, but not from a slow one", async (_name, request) => {
  const { first, second } = start(request);
  first.markResponsive();
  await advanceTime(500);
  expect(second.sent).toEqual([]);
  second.markResponsive();
  await advanceTime(600);
  expect(second.sent).toHaveLength(1);
});
