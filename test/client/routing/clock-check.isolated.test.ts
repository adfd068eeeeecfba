import { expect, test, vi } from "vitest";
import { ClockCheck } from "../../../src/client/routing/clock-check.ts";
import { useFakeTimers } from "../../support/fake-timers.ts";

test("a client asks for the nodes' time every 5 s, but only while the clocks differ", () => {
  useFakeTimers("performance");
  const requestSample = vi.fn();
  const clock = new ClockCheck(requestSample);
  const checkAfter = (ms: number) => {
    vi.advanceTimersByTime(ms);
    return [clock.check(), requestSample.mock.calls.length];
  };
  expect(checkAfter(0)).toEqual([true, 0]);
  clock.recordSample(Date.now() + 3_600_000);
  expect(checkAfter(0)).toEqual([false, 1]);
  expect(checkAfter(4_999)).toEqual([false, 1]);
  expect(checkAfter(1)).toEqual([false, 2]);
  clock.recordSample(Date.now());
  expect(checkAfter(5_000)).toEqual([true, 2]);
});
