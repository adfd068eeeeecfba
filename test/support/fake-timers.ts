/** Fakes time for the library, which imports its timers and clocks from real-timers.ts. */
import { onTestFinished, vi } from "vitest";
import { bindToGlobals } from "../../native-free-engine/base/real-timers.ts";

type TimerName =
  | "setTimeout"
  | "clearTimeout"
  | "setInterval"
  | "clearInterval"
  | "setImmediate"
  | "performance";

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
