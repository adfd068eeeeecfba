/** Tests that the handshake rate limiter (a token bucket) enforces its rate and is fair. */
import { beforeEach, expect, test, vi } from "vitest";
import { HandshakeLimiter } from "../../../src/server/listener/handshake-limiter.ts";
import { useFakeTimers } from "../../support/fake-timers.ts";

let limiter: HandshakeLimiter;
let started: string[];

beforeEach(() => {
  useFakeTimers();
  limiter = new HandshakeLimiter(10);
  started = [];
});

function schedule(address: string, count: number): void {
  for (let i = 0; i < count; i++) limiter.schedule(address, () => started.push(`${address}${i}`));
}

test("starts a burst of 4, then one handshake per interval, newest first", () => {
  schedule("a", 10);
  vi.advanceTimersByTime(20);
  expect(started).toEqual(["a0", "a1", "a2", "a3", "a9", "a8"]);
});

test("an idle bucket refills to 4 tokens and stops its timer", () => {
  schedule("a", 4);
  vi.advanceTimersByTime(1_000);
  expect(vi.getTimerCount()).toBe(0);
  schedule("b", 10);
  expect(started).toHaveLength(8);
});

test("a flood from one address delays another address by one interval", () => {
  schedule("a", 256);
  schedule("b", 1);
  vi.advanceTimersByTime(20);
  expect(started.slice(4)).toEqual(["a255", "b0"]);
});

test("a cancelled handshake uses no token", () => {
  schedule("a", 5);
  const start = vi.fn();
  limiter.schedule("a", start);
  limiter.cancel("a", start);
  vi.advanceTimersByTime(10);
  expect(started).toHaveLength(5);
});

test("stop drops waiting handshakes", () => {
  schedule("a", 5);
  limiter.stop();
  expect([started.length, vi.getTimerCount()]).toEqual([4, 0]);
});
