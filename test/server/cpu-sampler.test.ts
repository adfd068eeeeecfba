/** Tests which ticks read the CPU time. */
import { expect, test } from "vitest";
import { CpuSampler } from "../../src/server/cpu-sampler.ts";

/** Returns the samples of ticks with these delays. The process works for 2 ms before each. */
function samplesOf(delays: readonly number[]): number[] {
  let now = 0;
  let totalMs = 500;
  const sampler = new CpuSampler(() => totalMs);
  return delays.map((lateMs) => {
    now += 10 + lateMs;
    totalMs += 2;
    return sampler.sample(now, lateMs);
  });
}

const onTime = (count: number): number[] => new Array(count).fill(0);

test("one tick in ten reads the CPU time, and reports that of the others too", () => {
  expect(samplesOf(onTime(21)).filter((ms) => ms > 0)).toEqual([2, 20, 20]);
});

test("a late tick reads the CPU time, and a second pause is measured exactly", () => {
  expect(samplesOf([0, 0, 50, 0, 0, 400])).toEqual([2, 0, 4, 2, 2, 2]);
});

test("ticks skip the read again 2 s after a late tick", () => {
  expect(samplesOf([400, ...onTime(200)]).slice(-2)).toEqual([2, 0]);
});
