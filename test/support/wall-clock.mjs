/** Sets the wall clock of a whole process, as a change of the system time would. */
import { syncBuiltinESMExports } from "node:module";
import vm from "node:vm";

/**
 * Call it before Everwrite is imported. Releases up to 0.6.0 read `Date.now`. Later builds take that
 * function from a new context (real-timers.ts).
 */
export function replaceWallClock(now) {
  const { runInNewContext } = vm;
  Date.now = now;
  vm.runInNewContext = (code, ...rest) =>
    code === "Date.now" ? now : runInNewContext(code, ...rest);
  syncBuiltinESMExports();
}

/** Makes the wall clock continue from `timeMs`. Call it before Everwrite is imported. */
export function startWallClockAt(timeMs) {
  const { now } = Date;
  const offsetMs = timeMs - now();
  replaceWallClock(() => now() + offsetMs);
}
