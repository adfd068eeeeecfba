/** Tunes V8's garbage collector for a process that only serves requests. */
import { setFlagsFromString } from "node:v8";

/**
 * During a burst of requests, V8 can conclude that request objects are long-lived, and allocate them
 * in the old generation from then on ("pretenuring"). Finished requests then keep their data alive,
 * which made each minor collection take 11 ms instead of 3 ms after a bulk load.
 */
export function disablePretenuring(): void {
  if ("bun" in process.versions || "deno" in process.versions) return;
  setFlagsFromString("--no-allocation-site-pretenuring");
}
