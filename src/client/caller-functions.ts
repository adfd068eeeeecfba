/** Identifies the `modify` or `update` function that is making a call, also after an `await`. */
import { AsyncLocalStorage } from "node:async_hooks";
import type { QueuedCall } from "./queued-call.ts";

/** Shared, because a function can call another client. */
const storage = new AsyncLocalStorage<QueuedCall>();
let runningCount = 0;
let hasWarned = false;

/** Returns the call whose function runs the current code, if any. */
export function enclosingCall(): QueuedCall | undefined {
  const call = runningCount === 0 ? undefined : storage.getStore();
  return call?.children === undefined ? undefined : call;
}

export async function runFunctionOf<T>(call: QueuedCall, run: () => T | Promise<T>): Promise<T> {
  call.children = new Set();
  runningCount += 1;
  try {
    return await storage.run(call, run);
  } finally {
    call.children = undefined;
    // Before Node 24, an enabled AsyncLocalStorage slows every promise in the process.
    if (--runningCount === 0) storage.disable();
  }
}

export function warnAboutSlowFunction(): void {
  if (hasWarned) return;
  hasWarned = true;
  const problem =
    "a call waited for most of its timeout for a modify or update function of its key, and then ran first";
  process.emitWarning(`${problem}; keep such functions short`, { code: "EVERWRITE_SLOW_FUNCTION" });
}
