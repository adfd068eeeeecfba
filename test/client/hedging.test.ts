/** Client-side hedging and failover from a silent node. */
import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";
import {
  adminCommand,
  advanceTime,
  createDispatcher,
  getCommand,
  nextMicrotask,
  putCommand,
  requestFor,
  scanCommand,
  trackOutcome,
} from "./fake-connections.ts";
import { found, stored } from "./fake-node.ts";

beforeEach(() => {
  vi.useFakeTimers({ toFake: ["setInterval", "clearInterval", "performance"] });
  vi.advanceTimersByTime(1000);
});
afterEach(() => {
  vi.useRealTimers();
});

describe("hedging", () => {
  test("a slow request is hedged and its node is then avoided", async () => {
    const { calls, lines } = createDispatcher(2);
    const outcome = trackOutcome(calls.run(requestFor(getCommand)));
    lines[0].lastReceivedAt = performance.now();
    await advanceTime(20);
    expect(lines[1].sent.length).toBe(0);
    await advanceTime(10);
    expect(lines[1].sent.length).toBe(1);
    expect(lines[0].avoidUntil).toBeGreaterThan(performance.now() + 400);
    lines[1].answer(found("second"));
    await nextMicrotask();
    expect(outcome.result).toEqual(found("second"));
    expect(lines[0].cancelled).toEqual([1]);
  });

  test("the hedge delay grows with latency, and hedge: false disables hedging", async () => {
    const { calls, lines } = createDispatcher(2);
    lines[0].latencyMs = 20;
    trackOutcome(calls.run(requestFor(getCommand)));
    lines[0].lastReceivedAt = performance.now();
    await advanceTime(75);
    expect(lines[1].sent.length).toBe(0);
    await advanceTime(10);
    expect(lines[1].sent.length).toBe(1);
    const unhedged = createDispatcher(2, { hedge: false });
    trackOutcome(unhedged.calls.run(requestFor(getCommand)));
    unhedged.lines[0].lastReceivedAt = performance.now();
    await advanceTime(900);
    expect(unhedged.lines[1].sent.length).toBe(0);
  });

  test("the budget allows one hedge plus one per 20 calls", async () => {
    const { calls, lines } = createDispatcher(2);
    lines[1].avoidUntil = Number.POSITIVE_INFINITY;
    for (let i = 0; i < 60; i++) trackOutcome(calls.run(requestFor(getCommand)));
    lines[0].lastReceivedAt = performance.now();
    await advanceTime(30);
    expect(lines[0].sent.length).toBe(60);
    expect(lines[1].sent.length).toBeGreaterThanOrEqual(3);
    expect(lines[1].sent.length).toBeLessThanOrEqual(4);
  });

  test("all calls fail over from a silent node once another node responds", async () => {
    const { calls, lines } = createDispatcher(2, { hedge: false });
    for (let i = 0; i < 60; i++)
      trackOutcome(calls.run(requestFor(putCommand, { timeoutMs: 2000 })));
    await advanceTime(490);
    expect(lines[1].sent.length).toBe(0);
    await advanceTime(20);
    // Both nodes may be overloaded, so the budget applies: 1 initial, 3 for calls, 5 for time.
    expect(lines[1].sent.length).toBe(9);
    lines[1].markResponsive();
    await advanceTime(25);
    expect(lines[1].sent.length).toBe(60);
    expect(lines[0].avoidUntil).toBeGreaterThan(performance.now() + 900);
    // New calls avoid the silent node.
    trackOutcome(calls.run(requestFor(getCommand)));
    expect([lines[0].sent.length, lines[1].sent.length]).toEqual([60, 61]);
  });

  test("admin commands are never hedged", async () => {
    const { calls, lines } = createDispatcher(2);
    const outcome = trackOutcome(calls.run(requestFor(adminCommand, { timeoutMs: 4000 })));
    await advanceTime(4005);
    expect(lines[1].sent.length).toBe(0);
    expect(outcome.error).toMatchObject({ code: "READ_TIMEOUT", applied: "maybe" });
  });
});

describe("a silent node", () => {
  test("has a write hedged after 25 ms and is avoided for 500 ms", async () => {
    const { calls, lines } = createDispatcher(2);
    const outcome = trackOutcome(calls.run(requestFor(putCommand)));
    await advanceTime(25);
    expect(lines[1].sent[0]?.command).toMatchObject({ operation: { nonce: 6, retried: true } });
    lines[1].answer(stored);
    await nextMicrotask();
    expect(outcome.result).toEqual(stored);
    trackOutcome(calls.run(requestFor(putCommand)));
    lines[1].answer(stored);
    expect(lines[0].sent.length).toBe(1);
    await advanceTime(500);
    trackOutcome(calls.run(requestFor(getCommand)));
    expect(lines[0].sent.length).toBe(2);
  });

  test("delays no call by more than 150 ms, even if the budget is empty", async () => {
    const { calls, lines } = createDispatcher(2);
    for (let i = 0; i < 60; i++) trackOutcome(calls.run(requestFor(getCommand)));
    // The node is slow at first, which drains the budget, and then freezes.
    await advanceTime(20);
    lines[0].markResponsive();
    await advanceTime(10);
    const hedged = lines[1].sent.length;
    await advanceTime(95);
    expect(lines[1].sent.length).toBeGreaterThan(hedged);
    lines[1].markResponsive();
    await advanceTime(25);
    expect(lines[1].sent.length).toBe(60);
  });

  test("is hedged only within the budget when all nodes are silent", async () => {
    const { calls, lines } = createDispatcher(3);
    for (let i = 0; i < 60; i++) trackOutcome(calls.run(requestFor(getCommand)));
    await advanceTime(900);
    expect(lines[1].sent.length + lines[2].sent.length).toBe(1 + 60 / 20 + 900 / 100);
  });

  test("does not have a scan hedged before the failover delay", async () => {
    const { calls, lines } = createDispatcher(2);
    trackOutcome(calls.run(requestFor(scanCommand)));
    await advanceTime(900);
    expect(lines[1].sent.length).toBe(0);
  });

  test("is not hedged because of a stall in the client's event loop", async () => {
    const { calls, lines } = createDispatcher(2);
    trackOutcome(calls.run(requestFor(getCommand)));
    const began = performance.now();
    vi.spyOn(performance, "now").mockReturnValueOnce(began + 30);
    await advanceTime(5);
    lines[0].markResponsive();
    await advanceTime(15);
    expect(lines[1].sent.length).toBe(0);
  });
});
