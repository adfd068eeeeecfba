/**
 * Tests the client's adaptive limit on in-flight requests (`RequestWindow`) under overload, and its
 * recovery after the load drops.
 */
import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";
import { CallDispatcher } from "../../src/client/call-dispatcher.ts";
import { pickCandidate } from "../../src/client/node-ranking.ts";
import { inFlightMax, RequestWindow } from "../../src/client/request-window.ts";
import { useFakeTimers } from "../support/fake-timers.ts";
import { advanceTime, FakeConnection, putCommand, requestFor } from "./fake-connections.ts";
import { stored } from "./fake-node.ts";

describe("RequestWindow", () => {
  const late = { waited: 900, timeoutMs: 1_000 };

  /** Records one reply with latency `waitedMs` every 10 ms, from time `from` until time `to`. */
  function recordReplies(window: RequestWindow, from: number, to: number, waitedMs: number): void {
    for (let now = from; now < to; now += 10) window.record(now, waitedMs, late.timeoutMs);
  }

  test("stays at the maximum while replies are on time", () => {
    const window = new RequestWindow();
    recordReplies(window, 1_000, 5_000, 200);
    expect(window.size).toBe(inFlightMax);
  });

  test("shrinks when the fastest reply is late, but not below 64", () => {
    const window = new RequestWindow();
    recordReplies(window, 1_000, 1_200, late.waited);
    expect(window.size).toBe(139);
    recordReplies(window, 1_200, 30_000, late.waited);
    expect(window.size).toBe(64);
  });

  test("ignores requests sent before the last resize", () => {
    const window = new RequestWindow();
    recordReplies(window, 1_000, 1_900, late.waited);
    expect(window.size).toBe(139);
  });

  test("grows again despite some slow replies", () => {
    const window = new RequestWindow();
    recordReplies(window, 1_000, 5_000, late.waited);
    const narrow = window.size;
    for (let now = 5_000; now < 7_000; now += 10) {
      window.record(now, now % 100 === 0 ? 5 : 50 + (now % 3) * late.waited, late.timeoutMs);
    }
    expect(window.size).toBeGreaterThan(4 * narrow);
  });
});

describe("overloaded nodes", () => {
  const timeoutMs = 2_000;
  const serviceMs = 3;
  let connections: SlowConnection[];
  let calls: CallDispatcher;
  let count: number;

  /**
   * A fake connection to a slow node that serves requests one at a time, including requests that
   * the client has cancelled.
   */
  class SlowConnection extends FakeConnection {
    readonly #window = new RequestWindow();
    readonly #open = new Set<number>();
    #done = 0;

    get load(): number {
      return this.#open.size;
    }

    override send(...request: Parameters<FakeConnection["send"]>): number {
      const number = super.send(...request);
      this.#open.add(number);
      this.#updateUsable();
      return number;
    }

    override cancel(number: number): void {
      this.#open.delete(number);
      this.#updateUsable();
    }

    override adjustWindow(now: number, ms: number, ofMs: number): void {
      this.#window.record(now, ms, ofMs);
      this.#updateUsable();
    }

    serveNext(): void {
      if (this.#done >= this.sent.length) return;
      this.#done += 1;
      if (this.#open.delete(this.#done)) this.answer(stored, this.#done - 1);
    }

    #updateUsable(): void {
      this.isUsable = this.#open.size < this.#window.size;
    }
  }

  beforeEach(() => {
    useFakeTimers("setInterval", "clearInterval", "performance");
    vi.advanceTimersByTime(1_000);
    count = 0;
    connections = [new SlowConnection(), new SlowConnection(), new SlowConnection()];
    calls = new CallDispatcher({
      connections: {
        choose(_request, tried) {
          const usable = connections.filter(({ isUsable }) => isUsable);
          usable.sort((a, b) => a.load - b.load);
          return pickCandidate(usable, tried, performance.now());
        },
        describeFailures: () => undefined,
      },
      callsMax: 4_000,
      hedge: true,
    });
    setInterval(() => {
      for (const connection of connections) connection.serveNext();
    }, serviceMs);
  });
  afterEach(() => {
    calls.close();
  });

  /** Starts `writesPerMs` writes per millisecond for `forMs`, and returns how many succeeded. */
  async function runLoad(writesPerMs: number, forMs: number): Promise<number> {
    const before = count;
    for (let ms = 1, sent = 0; ms <= forMs; ms++) {
      for (; sent < Math.floor(ms * writesPerMs); sent++) {
        calls.run(requestFor(putCommand, { timeoutMs })).then(
          () => (count += 1),
          () => {},
        );
      }
      await advanceTime(1);
    }
    return count - before;
  }

  test("keep serving requests, and recover fully when the load drops", async () => {
    // Capacity is one write per millisecond: three nodes at 3 ms each.
    expect(await runLoad(0.8, 1_000)).toBeGreaterThan(790);
    await runLoad(3, 7_000);
    expect(await runLoad(3, 1_000)).toBeGreaterThan(600);
    await runLoad(0.8, 2_000);
    expect(await runLoad(0.8, 1_000)).toBeGreaterThan(790);
  });
});
