/**
 * Tests that the determinism guard rejects nondeterministic calls from project code, but allows
 * them from test files.
 */
import { expect, onTestFinished, test } from "vitest";
import { systemClock } from "../../../native-free-engine/env/system-clock.ts";
import { newActor } from "../../../src/server/clock.ts";
import { NondeterminismError, withDeterminismGuard } from "./determinism-guard.ts";
import * as forbiddenCalls from "./forbidden-calls.ts";
import { Timeline } from "./timeline.ts";

for (const [name, call] of Object.entries(forbiddenCalls)) {
  test(`the guard rejects ${name}`, async () => {
    await expect(withDeterminismGuard(async () => call())).rejects.toThrow(NondeterminismError);
    expect(call).not.toThrow();
  });
}

test("the guard rejects the system clock and random actor IDs", async () => {
  await expect(withDeterminismGuard(async () => systemClock.now())).rejects.toThrow(
    /Date\.now|now is called/,
  );
  await expect(withDeterminismGuard(async () => systemClock.sleep(1))).rejects.toThrow(
    NondeterminismError,
  );
  await expect(withDeterminismGuard(async () => newActor())).rejects.toThrow(NondeterminismError);
});

/** Runs `callback` from Node's tick queue, while `Timeline` drains that queue. */
function runAsTick(callback: () => unknown): Promise<void> {
  const timeline = new Timeline();
  timeline.after(1, () => process.nextTick(callback));
  return withDeterminismGuard(() => timeline.runUntil(2));
}

test("the guard does not attribute a tick callback's calls to the timeline", async () => {
  let now = 0;
  await runAsTick(() => {
    now = Date.now();
  });
  expect(now).toBeGreaterThan(0);
});

test("a forbidden call in a tick callback fails the run without aborting the process", async () => {
  const uncaught: unknown[] = [];
  process.setUncaughtExceptionCaptureCallback((error) => uncaught.push(error));
  onTestFinished(() => process.setUncaughtExceptionCaptureCallback(null));
  await expect(runAsTick(forbiddenCalls.dateNow)).rejects.toThrow(NondeterminismError);
  expect(uncaught).toEqual([expect.any(NondeterminismError)]);
});

test("the guard allows calls from tests and restores the globals afterwards", async () => {
  const before = { Date, now: Date.now, setTimeout, random: Math.random };
  await withDeterminismGuard(async () => {
    expect(Date.now()).toBeGreaterThan(0);
    expect(new Date(0).getTime()).toBe(0);
  });
  expect({ Date, now: Date.now, setTimeout, random: Math.random }).toEqual(before);
});
