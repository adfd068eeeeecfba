/**
 * Keeps simulations deterministic. While the guard is installed, project code gets an exception if
 * it uses a real clock, timer, random source or file. Node.js and the test runner may still use
 * them. `Timeline` is unaffected, because it saves `setImmediate` before the guard is installed.
 */
import crypto from "node:crypto";
import fs from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import timers from "node:timers";
import promisedTimers from "node:timers/promises";
import { bindToGlobals } from "../../../native-free-engine/base/real-timers.ts";

export class NondeterminismError extends Error {
  override readonly name = "NondeterminismError";
}

type Holder = Record<string, unknown>;

const randomFunctions = ["randomBytes", "randomInt", "randomUUID", "randomFillSync", "randomFill"];
const timerNames = ["setTimeout", "setInterval", "setImmediate"];
/** Matches a stack frame in the product or the simulator. */
const projectFrame = /[/\\](?:src|native-free-engine|test[/\\]simulator)[/\\][\w./\\-]+\.[jt]s:/;
const taskQueueModule = "node:internal/process/task_queues";
const frameMax = 24;

/**
 * Installs the determinism guard for the duration of `run`. Do not call this function concurrently.
 */
export async function withDeterminismGuard<T>(run: () => Promise<T>): Promise<T> {
  const restore: (() => void)[] = [];
  const trap = (holder: object, name: string): void => {
    const original = (holder as Holder)[name];
    if (typeof original !== "function") return;
    (holder as Holder)[name] = trapFor(name, original as () => unknown);
    restore.push(() => {
      (holder as Holder)[name] = original;
    });
  };
  trap(Date, "now");
  trap(performance, "now");
  trap(process, "uptime");
  // Wrap `bigint` first, because the wrapper of `hrtime` copies its properties.
  trap(process.hrtime, "bigint");
  trap(process, "hrtime");
  trap(Math, "random");
  for (const name of timerNames) {
    trap(globalThis, name);
    trap(timers, name);
    trap(promisedTimers, name);
  }
  trap(AbortSignal, "timeout");
  for (const name of randomFunctions) trap(crypto, name);
  trap(crypto.webcrypto, "getRandomValues");
  for (const name of Object.keys(fs)) if (/^[a-z]/.test(name)) trap(fs, name);
  for (const name of Object.keys(fs.promises)) trap(fs.promises, name);
  restore.push(trapDate(), bindToGlobals());
  syncBuiltinESMExports();
  try {
    return await run();
  } finally {
    for (const undo of restore.reverse()) undo();
    syncBuiltinESMExports();
  }
}

function trapFor(name: string, original: (...args: never[]) => unknown): unknown {
  function trapped(this: unknown, ...args: never[]): unknown {
    checkCaller(name);
    return new.target === undefined
      ? original.apply(this, args)
      : Reflect.construct(original, args);
  }
  // Preserve attached properties, such as the promisified form of `setTimeout`.
  return Object.defineProperties(trapped, Object.getOwnPropertyDescriptors(original));
}

/** Guards `Date()` and `new Date()`. `new Date(0)` does not read the clock and is allowed. */
function trapDate(): () => void {
  const original = Date;
  globalThis.Date = new Proxy(original, {
    construct(target, args, newTarget) {
      if (args.length === 0) checkCaller("new Date()");
      return Reflect.construct(target, args, newTarget) as object;
    },
    apply() {
      checkCaller("Date()");
      return original();
    },
  });
  return () => {
    globalThis.Date = original;
  };
}

function checkCaller(name: string): void {
  const before = Error.stackTraceLimit;
  Error.stackTraceLimit = frameMax;
  const { stack = "" } = new Error("trap");
  Error.stackTraceLimit = before;
  // `Timeline` also runs Node's own `nextTick` callbacks, such as the one that prints a warning.
  // The frames below the task queue belong to `Timeline`, which did not make the call.
  const [taskStack = ""] = stack.split(taskQueueModule);
  const caller = taskStack.split("\n").find(isProjectFrame);
  if (caller !== undefined) throw new NondeterminismError(`${name} is called ${caller.trim()}`);
}

function isProjectFrame(frame: string): boolean {
  if (/^\s*at async /.test(frame) || /determinism-guard\.[jt]s|\.test\.ts/.test(frame))
    return false;
  return projectFrame.test(frame) && !frame.includes("node_modules");
}
