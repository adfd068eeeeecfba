/** Tests timeouts, retries and cancellation of calls, with fake connections and fake timers. */
import { beforeEach, describe, expect, test, vi } from "vitest";
import { CallDispatcher } from "../../../src/client/dispatch/call-dispatcher.ts";
import { useFakeTimers } from "../../support/fake-timers.ts";
import { found, refusal, stored } from "../fake-node.ts";
import {
  advanceTime,
  createDispatcher,
  getCommand,
  nextMicrotask,
  putCommand,
  requestFor,
  trackOutcome,
} from "./fake-connections.ts";

beforeEach(() => {
  useFakeTimers("setInterval", "clearInterval", "performance");
  vi.advanceTimersByTime(1000);
});

describe("call deadline", () => {
  test("an unanswered call times out, and the node receives a slightly shorter deadline", async () => {
    const { calls, connections } = createDispatcher(1);
    const outcome = trackOutcome(calls.run(requestFor(getCommand, { timeoutMs: 300 })));
    expect(connections[0].sent[0]?.command).toMatchObject({ deadlineMs: 270 });
    await advanceTime(295);
    expect(outcome.error).toBe(undefined);
    await advanceTime(10);
    expect(outcome.error).toMatchObject({ code: "READ_TIMEOUT", applied: "no" });
    expect(connections[0].cancelled).toEqual([1]);
  });

  test("a timed-out write reports applied: maybe", async () => {
    const { calls } = createDispatcher(1);
    const outcome = trackOutcome(calls.run(requestFor(putCommand, { timeoutMs: 300 })));
    await advanceTime(305);
    expect(outcome.error).toMatchObject({ code: "WRITE_TIMEOUT", applied: "maybe" });
  });

  test("a retry receives only the remaining time", async () => {
    const { calls, connections } = createDispatcher(2, { hedge: false });
    const outcome = trackOutcome(calls.run(requestFor(getCommand, { timeoutMs: 1000 })));
    await advanceTime(200);
    connections[0].disconnect();
    expect(connections[1].sent[0]?.command).toMatchObject({ deadlineMs: 750 });
    await advanceTime(805);
    expect(outcome.error).toMatchObject({ code: "READ_TIMEOUT" });
  });

  test.each([
    [
      "times out",
      undefined,
      "READ_TIMEOUT",
      "the node did not reply within 1000 ms; an earlier attempt failed: no voters",
    ],
    [
      "fails differently",
      "too late",
      "QUORUM_UNAVAILABLE",
      "too late; an earlier attempt failed: no voters",
    ],
    ["fails in the same way", "no voters", "QUORUM_UNAVAILABLE", "no voters"],
  ])(
    "the error of a slow attempt is reported if the last attempt %s",
    async (_, last, code, message) => {
      const { calls, connections } = createDispatcher(3, { hedge: false });
      const command = { kind: "admin", name: "bucket-create", arguments: "{}", deadlineMs: 0 };
      const outcome = trackOutcome(calls.run(requestFor(command, { timeoutMs: 1000 })));
      await advanceTime(800);
      connections[0].answer(refusal("QUORUM_UNAVAILABLE", { message: "no voters" }));
      await advanceTime(150);
      connections[1].answer(refusal("QUORUM_UNAVAILABLE", { message: "no answer" }));
      if (last) connections[2].answer(refusal("QUORUM_UNAVAILABLE", { message: last }));
      await advanceTime(55);
      expect(outcome.error).toMatchObject({ code, message });
    },
  );

  test("NO_ENDPOINT lists the endpoints tried and reports applied: no", async () => {
    const { calls, connections } = createDispatcher(1);
    connections[0].isUsable = false;
    const outcome = trackOutcome(calls.run(requestFor(putCommand, { timeoutMs: 300 })));
    await advanceTime(305);
    expect(outcome.error).toMatchObject({
      code: "NO_ENDPOINT",
      applied: "no",
      message: expect.stringMatching(/within 300 ms: a:1 \(refused\), b:2 \(refused\)/),
    });
  });

  test("after a disconnect, a read fails with NO_ENDPOINT and a write with CONNECTION_LOST", async () => {
    const { calls, connections } = createDispatcher(1);
    const outcomes = [getCommand, putCommand].map((command) =>
      trackOutcome(calls.run(requestFor(command, { timeoutMs: 300 }))),
    );
    connections[0].disconnect();
    await advanceTime(305);
    expect(outcomes.map(({ error }) => [error?.code, error?.applied])).toEqual([
      ["NO_ENDPOINT", "no"],
      ["CONNECTION_LOST", "maybe"],
    ]);
    for (const { error } of outcomes) expect(error?.message).toContain("a:1 (refused)");
  });

  test("a call does not time out on the first tick after an event-loop stall", async () => {
    const { calls, connections } = createDispatcher(1);
    const outcome = trackOutcome(calls.run(requestFor(getCommand, { timeoutMs: 300 })));
    await advanceTime(5);
    // Simulate a 2 s event-loop stall. After a stall, timers fire before a waiting reply is read
    // from the socket, so the call must not time out yet.
    const before = performance.now();
    vi.spyOn(performance, "now").mockReturnValueOnce(before + 2000);
    await advanceTime(5);
    expect(outcome.error).toBe(undefined);
    connections[0].answer(found("in time"));
    await nextMicrotask();
    expect(outcome.result).toMatchObject({ kind: "found" });
  });
});

describe("a retried write", () => {
  test("keeps its operation ID and sets the retried flag", async () => {
    const { calls, connections } = createDispatcher(3);
    const outcome = trackOutcome(calls.run(requestFor(putCommand)));
    connections[0].disconnect();
    connections[1].disconnect();
    const operations = connections.map(
      ({ sent }) => sent[0]?.command as typeof putCommand & { kind: "put" },
    );
    expect(operations.map(({ operation }) => operation)).toEqual([
      { at: 5, nonce: 6, retried: false },
      { at: 5, nonce: 6, retried: true },
      { at: 5, nonce: 6, retried: true },
    ]);
    connections[2].answer(stored);
    await nextMicrotask();
    expect(outcome.result).toEqual(stored);
  });

  test.each([
    { first: "rejected", retried: false },
    { first: "timed out", retried: true },
    { first: "disconnected", retried: true },
    { first: "unanswered", retried: true },
  ])("a set whose first attempt is $first has retried: $retried", async ({ first, retried }) => {
    const { calls, connections } = createDispatcher(2);
    const set = { ...putCommand, readFirst: { r: undefined } };
    trackOutcome(calls.run(requestFor(set)));
    if (first === "rejected") connections[0].answer(refusal("OVERLOADED"));
    if (first === "timed out")
      connections[0].answer(refusal("WRITE_TIMEOUT", { applied: "maybe" }));
    if (first === "disconnected") connections[0].disconnect();
    await advanceTime(25);
    expect(connections[1].sent[0]?.command).toMatchObject({ operation: { nonce: 6, retried } });
  });

  test("reports applied: maybe after a lost attempt, even if the next node rejects it", async () => {
    const { calls, connections } = createDispatcher(2);
    const outcome = trackOutcome(calls.run(requestFor(putCommand)));
    connections[0].disconnect();
    connections[1].answer(refusal("QUORUM_INVALID"));
    await nextMicrotask();
    expect(outcome.error).toMatchObject({ code: "QUORUM_INVALID", applied: "maybe" });
  });

  test("reports applied: no if every node rejected it", async () => {
    const { calls, connections } = createDispatcher(2);
    const outcome = trackOutcome(calls.run(requestFor(putCommand)));
    connections[0].answer(refusal("DISK_FULL"));
    connections[1].answer(refusal("DISK_FULL"));
    await nextMicrotask();
    expect(outcome.error).toMatchObject({ code: "DISK_FULL", applied: "no" });
  });

  test.each([
    [1000, 1],
    [50, 0],
  ])("after WRITE_TIMEOUT with %i ms left is sent to %i more nodes", (ms, retries) => {
    const { calls, connections } = createDispatcher(2, { hedge: false });
    trackOutcome(calls.run(requestFor(putCommand, { timeoutMs: ms })));
    connections[0].answer(refusal("WRITE_TIMEOUT", { applied: "maybe" }));
    expect(connections[1].sent.length).toBe(retries);
  });

  test("fails after 12 lost connections", async () => {
    const { calls, connections } = createDispatcher(30);
    const outcome = trackOutcome(calls.run(requestFor(putCommand)));
    for (const connection of connections) connection.disconnect();
    await nextMicrotask();
    expect(outcome.error).toMatchObject({ code: "CONNECTION_LOST", applied: "maybe" });
    expect(connections.filter(({ sent }) => sent.length > 0).length).toBe(12);
  });
});

describe("error replies", () => {
  test("a retry waits for retryAfterMs", async () => {
    const { calls, connections } = createDispatcher(1);
    const outcome = trackOutcome(calls.run(requestFor(getCommand)));
    connections[0].answer(refusal("OVERLOADED", { retryAfterMs: 80 }));
    await advanceTime(75);
    expect(connections[0].sent.length).toBe(1);
    await advanceTime(10);
    expect(connections[0].sent.length).toBe(2);
    connections[0].answer(found("value"));
    await nextMicrotask();
    expect(outcome.result).toEqual(found("value"));
  });

  test("the call fails immediately if retryAfterMs is past the deadline", async () => {
    const { calls, connections } = createDispatcher(1);
    const outcome = trackOutcome(calls.run(requestFor(getCommand, { timeoutMs: 100 })));
    connections[0].answer(refusal("OVERLOADED", { retryAfterMs: 200 }));
    await nextMicrotask();
    expect(outcome.error).toMatchObject({ code: "OVERLOADED", message: "it is OVERLOADED" });
  });

  test("a write that may be stored is retried even if retryAfterMs is past the deadline", async () => {
    const { calls, connections } = createDispatcher(2);
    const outcome = trackOutcome(calls.run(requestFor(putCommand, { timeoutMs: 2_000 })));
    connections[0].answer(refusal("CLOSED", { applied: "maybe" }));
    connections[1].answer(refusal("OVERLOADED", { retryAfterMs: 2_100 }));
    await advanceTime(550);
    expect(outcome.error).toBeUndefined();
    expect(connections.flatMap(({ sent }) => sent)).toHaveLength(3);
  });

  test("CLOSED is retried on another node immediately", async () => {
    const { calls, connections } = createDispatcher(2);
    const outcome = trackOutcome(calls.run(requestFor(putCommand)));
    connections[0].answer(refusal("CLOSED"));
    connections[1].answer(stored);
    await nextMicrotask();
    expect(outcome.result).toEqual(stored);
  });

  test("retries on the only node back off exponentially", async () => {
    const { calls, connections } = createDispatcher(1);
    const outcome = trackOutcome(calls.run(requestFor(getCommand)));
    let refused = 0;
    for (let ms = 0; ms < 1000; ms += 5) {
      if (connections[0].sent.length > refused)
        connections[0].answer(refusal("NOT_READY"), refused++);
      expect(connections[0].sent.length).toBe(refused);
      await advanceTime(5);
    }
    expect(connections[0].sent.length).toBeGreaterThan(4);
    expect(connections[0].sent.length).toBeLessThan(10);
    expect(outcome).toEqual({});
  });

  test("a node-local error is retried on at most two other nodes", async () => {
    const { calls, connections } = createDispatcher(5);
    const outcome = trackOutcome(calls.run(requestFor(getCommand)));
    for (const connection of connections) connection.answer(refusal("QUORUM_UNAVAILABLE"), 0);
    await nextMicrotask();
    expect(outcome.error).toMatchObject({ code: "QUORUM_UNAVAILABLE" });
    expect(connections.map(({ sent }) => sent.length)).toEqual([1, 1, 1, 0, 0]);
  });

  test("an invalid request is not retried", async () => {
    const { calls, connections } = createDispatcher(2);
    const outcome = trackOutcome(calls.run(requestFor(getCommand)));
    connections[0].answer(refusal("QUORUM_INVALID"));
    await nextMicrotask();
    expect(outcome.error).toMatchObject({ code: "QUORUM_INVALID", applied: "no" });
    expect(connections[1].sent).toEqual([]);
  });

  test("an unknown code becomes INTERNAL, with the code in the message", async () => {
    const { calls, connections } = createDispatcher(1);
    const outcome = trackOutcome(calls.run(requestFor(getCommand)));
    connections[0].answer(refusal("toString"));
    await nextMicrotask();
    expect(outcome.error).toMatchObject({ code: "INTERNAL", message: "toString: it is toString" });
  });
});

describe("abort signal", () => {
  test("rejects with the abort reason, and a sent write reports applied: maybe", async () => {
    const { calls } = createDispatcher(1);
    const abort = new AbortController();
    const { signal } = abort;
    const outcomes = [getCommand, putCommand].map((command) =>
      trackOutcome(calls.run(requestFor(command, { signal }))),
    );
    abort.abort("enough");
    await nextMicrotask();
    expect(outcomes.map(({ error }) => [error?.code, error?.applied, error?.cause])).toEqual([
      ["ABORTED", "no", "enough"],
      ["ABORTED", "maybe", "enough"],
    ]);
    const late = trackOutcome(calls.run(requestFor(putCommand, { signal })));
    await nextMicrotask();
    expect(late.error).toMatchObject({ code: "ABORTED", applied: "no" });
  });

  test("calls share one listener, which is removed when they finish", async () => {
    const { calls, connections } = createDispatcher(1);
    const { signal } = new AbortController();
    const [add, remove] = [
      vi.spyOn(signal, "addEventListener"),
      vi.spyOn(signal, "removeEventListener"),
    ];
    for (let i = 0; i < 50; i++) trackOutcome(calls.run(requestFor(getCommand, { signal })));
    expect(add.mock.calls.length).toBe(1);
    for (let i = 0; i < 50; i++) connections[0].answer(found("value"), i);
    expect(remove.mock.calls.length).toBe(1);
  });
});

describe("pending calls", () => {
  test("are sent in FIFO order when a connection becomes usable", async () => {
    const { calls, connections } = createDispatcher(1);
    connections[0].isUsable = false;
    for (const timeoutMs of [1000, 2000, 3000])
      trackOutcome(calls.run(requestFor(getCommand, { timeoutMs })));
    connections[0].isUsable = true;
    calls.dispatchWaiting();
    const left = connections[0].sent.map(
      ({ command }) => (command as typeof getCommand).deadlineMs,
    );
    expect(left).toEqual([950, 1950, 2950]);
  });

  test("fail with OVERLOADED if every connection stays full", async () => {
    const calls = new CallDispatcher({
      connections: { choose: () => undefined, describeFailures: () => undefined },
      hedge: true,
    });
    const outcome = trackOutcome(calls.run(requestFor(putCommand, { timeoutMs: 100 })));
    await advanceTime(105);
    expect(outcome.error).toMatchObject({ code: "OVERLOADED", applied: "no" });
  });
});

test("close rejects all calls with the correct applied value and stops the timer", async () => {
  const { calls, connections } = createDispatcher(2);
  const sent = [
    trackOutcome(calls.run(requestFor(getCommand))),
    trackOutcome(calls.run(requestFor(putCommand))),
  ];
  connections[0].answer(refusal("OVERLOADED", { retryAfterMs: 100 }), 0);
  connections[0].isUsable = false;
  connections[1].isUsable = false;
  const waiting = trackOutcome(calls.run(requestFor(putCommand)));
  calls.close();
  const after = trackOutcome(calls.run(requestFor(getCommand)));
  await nextMicrotask();
  const outcomes = [...sent, waiting, after].map(({ error }) => [error?.code, error?.applied]);
  expect(outcomes).toEqual([
    ["CLOSED", "no"],
    ["CLOSED", "maybe"],
    ["CLOSED", "no"],
    ["CLOSED", "no"],
  ]);
  expect(vi.getTimerCount()).toBe(0);
  // Replies and disconnects after close have no effect.
  for (const at of connections[0].sent.keys()) connections[0].answer(stored, at);
  connections[1].disconnect();
  calls.dispatchWaiting();
  expect(vi.getTimerCount()).toBe(0);
});
