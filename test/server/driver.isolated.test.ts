/**
 * Tests the driver, which performs I/O for a node's state machines. Covers the order of I/O, timer
 * ticks, and exceptions that the state machines throw.
 */
import { expect, test, vi } from "vitest";
import type { Effect, Event, StoreOutcome, StoreWork } from "../../src/core/events.ts";
import type { Result } from "../../src/protocol/commands.ts";
import { NodeClock, newActor, repeat } from "../../src/server/clock.ts";
import { type Core, Driver } from "../../src/server/driver.ts";
import { silentLog } from "../../src/server/logging/log.ts";
import { NodeCounters } from "../../src/server/metrics/counters.ts";
import { useFakeTimers } from "../support/fake-timers.ts";

interface DriverFixture {
  readonly driver: Driver;
  readonly events: Event[];
  readonly done: string[];
  readonly counts: NodeCounters;
}

function createDriver(
  step: (event: Event) => readonly Effect[],
  options: {
    readonly started?: readonly Effect[];
    readonly run?: (work: StoreWork, done: (outcome: StoreOutcome) => void) => void;
    readonly deliverOutcomes?: () => void;
    readonly beforeFlush?: (action: () => void) => void;
    readonly cpuMs?: () => number;
    readonly hasRequests?: boolean;
    readonly onFailure?: (error: unknown, during: string) => void;
  } = {},
): DriverFixture {
  const events: Event[] = [];
  const done: string[] = [];
  const core: Core = {
    start: () => options.started ?? [],
    hasRequests: options.hasRequests ?? true,
    step: (event) => {
      events.push(event);
      return step(event);
    },
  };
  const counters = new NodeCounters();
  const driver = new Driver({
    self: 1,
    core,
    counters,
    clock: new NodeClock(),
    cpuMs: options.cpuMs ?? (() => 0),
    repeat,
    log: silentLog,
    onFailure: options.onFailure ?? ((error) => expect.unreachable(String(error))),
    store: {
      run: options.run ?? ((_work, answer) => answer({ kind: "durable" })),
      deliverOutcomes: options.deliverOutcomes ?? (() => {}),
    },
    executor: { setRing: () => {}, beforeSave: () => {}, tick: () => {} },
    send: (to, message) => done.push(`${message.kind} to ${to}`),
    beforeFlush: options.beforeFlush ?? ((action) => action()),
    reply: (id, result: Result) => done.push(`reply ${id} ${result.kind}`),
    ringChanged: ({ epoch }) => done.push(`epoch ${epoch}`),
    downChanged: (nodes) => done.push(`down ${nodes.join()}`),
  });
  return { driver, events, done, counts: counters };
}

const ping = (to: number): Effect => ({
  kind: "send",
  to,
  message: { kind: "ping", sequence: to },
});

test("a message to self is delivered after the current event", async () => {
  const { driver, events, done } = createDriver((event) =>
    event.kind === "request" ? [ping(1), ping(2)] : event.kind === "message" ? [ping(3)] : [],
  );
  driver.onRequest(9, { kind: "admin", name: "ring", arguments: "", deadlineMs: 100 }, "ada");
  await Promise.resolve();
  expect(events.map(({ kind }) => kind)).toEqual(["request", "message"]);
  expect(events[1]).toMatchObject({ from: 1, message: { kind: "ping", sequence: 1 } });
  expect(done).toEqual(["ping to 2", "ping to 3"]);
});

test.each(["range", "list"])("a local %s page is read only at the end of the turn", (kind) => {
  const actions: (() => void)[] = [];
  const sends = [1, 2].map((to) => ({ kind: "send", to, message: { kind } }));
  const { driver, events, done } = createDriver((event) => (event.kind === "link" ? sends : []), {
    beforeFlush: (action) => actions.push(action),
  });
  driver.onLinkChanged(2, true);
  expect(done).toEqual([`${kind} to 2`]);
  expect(events).toHaveLength(1);
  actions[0]();
  expect(events[1]).toMatchObject({ kind: "message", from: 1, message: { kind } });
});

test("a flush sends the messages that follow from the store's immediate outcomes", () => {
  const actions: (() => void)[] = [];
  const ready: (() => void)[] = [];
  const effects = {
    link: [{ kind: "schedule-flush" }],
    flush: [{ kind: "store", ticket: 1, work: { kind: "write-batch", writes: [] } }],
    stored: [ping(2)],
  };
  const { driver, done } = createDriver((event) => effects[event.kind], {
    beforeFlush: (action) => actions.push(action),
    run: (_work, answer) => ready.push(() => answer({ kind: "durable" })),
    deliverOutcomes: () => ready.pop()?.(),
  });
  driver.onLinkChanged(2, true);
  expect(done).toEqual([]);
  actions[0]();
  expect(done).toEqual(["ping to 2"]);
});

test("a later event and its effects do not overtake a waiting batch of requests", () => {
  const { driver, events, done } = createDriver((event) => [
    ping(event.kind === "request" ? event.id : 9),
  ]);
  const command = { kind: "admin", name: "ring", arguments: "", deadlineMs: 100 } as const;
  for (const id of [2, 3]) driver.onRequest(id, command, "ada");
  driver.drain("coordinator");
  expect(events.map(({ kind }) => kind)).toEqual(["request", "request", "drain"]);
  expect(done).toEqual(["ping to 2", "ping to 3", "ping to 9"]);
});

test("requests, messages to others and notices are counted by kind", async () => {
  const { driver, counts } = createDriver((event) =>
    event.kind === "request"
      ? [ping(1), ping(2), ping(3), { kind: "notice", notice: { kind: "hedged", node: 2 } }]
      : [],
  );
  const command = { kind: "admin", name: "ring", arguments: "", deadlineMs: 100 } as const;
  for (const id of [1, 2]) driver.onRequest(id, command, "ada");
  await Promise.resolve();
  expect(counts.snapshot()).toEqual({
    requests: { admin: 2 },
    sent: { ping: 4 },
    notices: { hedged: 2 },
    eventLoop: { stalls: 0, longestDelayMs: 0 },
  });
});

test("a blocked event loop is counted as a stall", async () => {
  const { driver, counts } = createDriver(() => []);
  driver.start();
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 150);
  await expect.poll(() => counts.snapshot().eventLoop.stalls).toBeGreaterThan(0);
  driver.stop();
  expect(counts.snapshot().eventLoop.longestDelayMs).toBeGreaterThan(100);
});

test("every store outcome, synchronous or not, is delivered with its ticket", async () => {
  const answers: ((outcome: StoreOutcome) => void)[] = [];
  const { driver, events } = createDriver(
    (event) =>
      event.kind === "link"
        ? [
            { kind: "store", ticket: 5, work: { kind: "count-hints" } },
            { kind: "store", ticket: 6, work: { kind: "count-hints" } },
          ]
        : [],
    {
      run: (_work, answer) => {
        if (answers.push(answer) === 1) answer({ kind: "durable" });
      },
    },
  );
  driver.onLinkChanged(2, true);
  answers[1]?.({ kind: "durable" });
  answers[1]?.({ kind: "durable" });
  await Promise.resolve();
  const stored = events.filter((event) => event.kind === "stored");
  expect(stored.map(({ ticket }) => ticket)).toEqual([5, 6, 6]);
});

test("ticks arrive every 10 ms with monotonic time", () => {
  useFakeTimers();
  const { driver, events } = createDriver(() => []);
  driver.start();
  vi.advanceTimersByTime(100);
  driver.stop();
  vi.advanceTimersByTime(100);
  expect(events).toHaveLength(10);
  const times = events.map(({ now }) => now);
  expect(times).toEqual([...times].sort((a, b) => a - b));
});

test("without a pending request, ticks slow to 50 ms after 100 ms", () => {
  useFakeTimers();
  const { driver, events } = createDriver(() => [], { hasRequests: false });
  driver.start();
  vi.advanceTimersByTime(1_000);
  driver.stop();
  expect(events).toHaveLength(10 + 18);
});

test("a tick reports the CPU time since the previous read", () => {
  useFakeTimers();
  const totals = [500, 503];
  const { driver, events } = createDriver(() => [], { cpuMs: () => totals.shift()! });
  driver.start();
  vi.advanceTimersByTime(10);
  driver.stop();
  expect(events).toMatchObject([{ cpuMs: 3 }]);
});

test("ticks slow to 50 ms and then 200 ms when idle and return to 10 ms on activity", () => {
  useFakeTimers();
  const { driver, events } = createDriver((event) => (event.kind === "addresses" ? [ping(2)] : []));
  driver.start();
  const ticksWithin = (ms: number): number => {
    events.length = 0;
    vi.advanceTimersByTime(ms);
    return events.filter(({ kind }) => kind === "tick").length;
  };
  expect(ticksWithin(1_000)).toBe(100);
  // The new address triggers a ping. Pings do not count as activity, so the timer
  // still slows to its idle interval of 50 ms.
  driver.onAddresses(new Map());
  expect(ticksWithin(1_000)).toBe(20);
  expect(events.at(-1)).toMatchObject({ everyMs: 50 });
  expect(ticksWithin(9_000)).toBe(180);
  expect(ticksWithin(1_000)).toBe(5);
  driver.onRequest(1, { kind: "admin", name: "ring", arguments: "", deadlineMs: 100 }, "ada");
  expect(ticksWithin(1_000)).toBe(100);
  expect(ticksWithin(1_000)).toBe(20);
  driver.stop();
  expect(ticksWithin(1_000)).toBe(0);
});

test.each(["the core", "an effect"])("an exception in %s stops the driver", async (place) => {
  useFakeTimers();
  const bug = new Error("a bug");
  const fail = (): never => {
    throw bug;
  };
  const onFailure = vi.fn();
  const effects: Effect[] = [{ kind: "store", ticket: 1, work: { kind: "count-hints" } }, ping(2)];
  const step = place === "the core" ? fail : () => effects;
  const { driver, events, done } = createDriver(step, { run: fail, onFailure });
  driver.start();
  for (const id of [1, 2])
    driver.onRequest(id, { kind: "admin", name: "ring", arguments: "", deadlineMs: 100 }, "ada");
  await Promise.resolve();
  events.length = 0;
  driver.onLinkChanged(2, true);
  expect({ events, done, timers: vi.getTimerCount() }).toEqual({ events: [], done: [], timers: 0 });
  expect(onFailure.mock.calls).toEqual([[bug, "request"]]);
});

test("startup effects run before the events they cause", () => {
  const { driver, events, done } = createDriver(() => [], { started: [ping(1), ping(2)] });
  driver.start();
  driver.stop();
  expect(done).toEqual(["ping to 2"]);
  expect(events.map(({ kind }) => kind)).toEqual(["message"]);
});

test("a stopped driver ignores events", () => {
  const { driver, events } = createDriver(() => []);
  driver.stop();
  driver.onLinkChanged(2, true);
  expect(events).toEqual([]);
});

test("actors are 16 hex digits, sort by age, and never repeat in a process", () => {
  const actors = Array.from({ length: 1000 }, newActor);
  expect(new Set(actors).size).toBe(actors.length);
  expect(actors).toEqual([...actors].sort());
  for (const actor of actors) expect(actor).toMatch(/^[0-9a-f]{16}$/);
});
