import { expect, test } from "vitest";
import {
  initialWindow,
  RequestWindow,
  windowMax,
} from "../../../src/client/connection/request-window.ts";

/** Sends up to `callers` requests in each round trip. Returns the size after each. */
function runRounds(window: RequestWindow, latencyOf: (count: number) => number, callers = 1e4) {
  let now = 0;
  return Array.from({ length: 40 }, () => {
    const sent = [];
    while (!window.isFull && sent.length < callers)
      sent.push({ sentAt: now, cost: 1, load: window.add(1) });
    now += latencyOf(sent.length);
    for (const request of sent) {
      window.remove(1);
      window.recordReply(now, request, 5_000);
    }
    return window.size;
  });
}

test.each([1, 500])("a window starts small, and grows while replies take %i ms", (ms) => {
  const window = new RequestWindow();
  expect(window.size).toBe(initialWindow);
  expect(runRounds(window, () => ms).at(-1)).toBe(windowMax);
});

test("a light load does not grow the window", () => {
  expect(runRounds(new RequestWindow(), () => 1, 10).at(-1)).toBe(initialWindow);
});

test("a window stays small if further requests only queue", () => {
  const sizes = runRounds(new RequestWindow(), (count) => 2 * count);
  expect(Math.max(...sizes)).toBeLessThanOrEqual(3 * initialWindow);
});

test("late replies shrink a window to its initial size", () => {
  const window = new RequestWindow();
  runRounds(window, () => 1);
  expect(runRounds(window, () => 2_000).at(-1)).toBe(initialWindow);
});

test("a window grows again after the disk has become slower", () => {
  const window = new RequestWindow();
  runRounds(window, () => 1);
  expect(runRounds(window, () => 500).at(-1)).toBe(windowMax);
});

test("refusals shrink a window below its initial size, and even late replies restore it", () => {
  const window = new RequestWindow();
  for (let i = 0; i < 100; i++) window.recordRefusal(0, 1);
  expect(window.size).toBe(4);
  expect(runRounds(window, () => 2_000).at(-1)).toBe(initialWindow);
});
