/** Tests detection of dead connections. */
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { KeepAlive } from "../../src/transport/keep-alive.ts";
import { useFakeTimers } from "../support/fake-timers.ts";

beforeEach(() => useFakeTimers("setInterval", "clearInterval", "performance"));
afterEach(() => {
  vi.restoreAllMocks();
});

function stubSocket(isAlive: boolean) {
  return { probe: () => isAlive, terminate: vi.fn() };
}

test("only a connection that misses two probes is terminated", () => {
  const keepAlive = new KeepAlive(2000);
  const [live, silent, removed] = [stubSocket(true), stubSocket(false), stubSocket(false)];
  for (const each of [live, silent, removed]) keepAlive.add(each);
  keepAlive.delete(removed);
  vi.advanceTimersByTime(2000);
  expect(silent.terminate).not.toHaveBeenCalled();
  vi.advanceTimersByTime(2000);
  expect([live, silent, removed].map(({ terminate }) => terminate.mock.calls.length)).toEqual([
    0, 1, 0,
  ]);
  keepAlive.stop();
  expect(vi.getTimerCount()).toBe(0);
});

test("a stall of the local process terminates no connection", () => {
  const keepAlive = new KeepAlive(2000);
  const silent = stubSocket(false);
  keepAlive.add(silent);
  for (let i = 1; i <= 5; i++) {
    vi.spyOn(performance, "now").mockReturnValue(i * 10_000);
    vi.advanceTimersByTime(2000);
  }
  expect(silent.terminate).not.toHaveBeenCalled();
  keepAlive.stop();
});
