/** Fakes time for the library, which imports its timers and clocks from real-timers.ts. */
import { onTestFinished, vi } from "vitest";
import { bindToGlobals } from "../../native-free-engine/base/real-timers.ts";

type TimerName =
  "setTimeout" | "clearTimeout" | "setInterval" | "clearInterval" | "setImmediate" | "performance";

/**
 * Fakes the named globals, or all timers and clocks, until the current test finishes. Throws in a
 * shared worker: see setup.ts.
 */
export function useFakeTimers(...toFake: TimerName[]): void {
  vi.useFakeTimers(toFake.length > 0 ? { toFake } : {});
  const unbind = bindToGlobals();
  onTestFinished(() => {
    unbind();
    vi.useRealTimers();
  });
}

/** Returns a spy on `Date.now` that also sets the wall clock of nodes and clients in this test. */
export function spyOnWallClock() {
  const spy = vi.spyOn(Date, "now");
  const unbind = bindToGlobals();
  onTestFinished(() => {
    unbind();
    spy.mockRestore();
  });
  return spy;
}
