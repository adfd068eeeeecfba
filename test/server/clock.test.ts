/** Tests that the monotonic clock ignores steps of the wall clock, and that the offset has them. */
import { expect, test } from "vitest";
import { NodeClock } from "../../src/server/clock.ts";
import { nextStartTime } from "../../src/server/membership/identity.ts";

function createMachine() {
  const machine = { elapsed: 500.25, offsetMs: 0, readingMs: 0 };
  const clock = new NodeClock(
    () => Math.floor(10_000_000 + machine.elapsed + machine.offsetMs),
    () => (machine.elapsed += machine.readingMs),
  );
  return { machine, clock };
}

test.for([86_400_000, -3_600_000])("a step of %i ms changes only the offset", (byMs) => {
  const { machine, clock } = createMachine();
  const start = clock.now();
  for (const offsetMs of [byMs, 0]) {
    machine.offsetMs = offsetMs;
    expect(clock.measureWallOffset()).toBe(offsetMs);
    expect(clock.now()).toBe(start);
  }
});

test("rounding and a pause between readings do not change the offset", () => {
  const { machine, clock } = createMachine();
  for (const readingMs of [0.3, 0.9, 400]) {
    machine.readingMs = readingMs;
    expect(clock.measureWallOffset()).toBe(0);
  }
});

test("copies of a data directory with a future start time get different start times", () => {
  expect(nextStartTime(1_000, 2_000.5)).toBe(2_000);
  const times = Array.from({ length: 4 }, () => nextStartTime(9_000, 2_000));
  expect(Math.min(...times)).toBeGreaterThan(9_000);
  expect(new Set(times).size).toBeGreaterThan(1);
});
