/**
 * Timers and clocks that keep running while an application's tests use fake timers. The library
 * imports them instead of using the globals, which .biome.json forbids.
 */
import { performance as realPerformance } from "node:perf_hooks";
import timers from "node:timers";
import { scheduler } from "node:timers/promises";
import { runInNewContext } from "node:vm";

/** Node's `Timeout` class, which no module exports. */
type TimeoutClass = new (
  callback: () => void,
  delayMs: number | undefined,
  args: unknown[],
  repeats: boolean,
  keepsProcessAlive: boolean,
) => NodeJS.Timeout;

/** Detects the fakes of Jest, Vitest and Sinon (`clock`) and of node:test (`isMock`, or bound). */
export function isFake(builtin: { readonly name: string }): boolean {
  return "clock" in builtin || "isMock" in builtin || builtin.name.startsWith("bound #");
}

// Jest fakes only the globals. Vitest and node:test also patch node:timers, so these exports need
// substitutes if the fakes were installed before this module was loaded.
export let setTimeout = unlessFake(timers.setTimeout, () => timerFactory({ repeats: false }));
export let setInterval = unlessFake(timers.setInterval, () => timerFactory({ repeats: true }));
export let clearTimeout = unlessFake(timers.clearTimeout, () => closeTimer);
export let clearInterval = unlessFake(timers.clearInterval, () => closeTimer);
export let setImmediate = unlessFake(timers.setImmediate, () => runNextTurn);
export let performance = realPerformance;
/**
 * Replaces `Date.now`, and ignores every fake of it. Clients and nodes must agree on the time with
 * other processes, and a fake date must not remove stored data.
 *
 * A new V8 context has its own `Date`, which no program has changed. Unlike `performance.now`, it
 * follows a correction of the system time, and advances while the machine is suspended.
 */
export let dateNow: () => number = runInNewContext("Date.now");

/**
 * Lets Everwrite's own tests and simulator control time: binds the exports above to the globals
 * that the caller has replaced. Returns a function that restores them.
 */
export function bindToGlobals(): () => void {
  const saved = { setTimeout, setInterval, clearTimeout, clearInterval, setImmediate, performance };
  const savedDateNow = dateNow;
  const bind = (source: typeof saved, now: () => number): void => {
    ({ setTimeout, setInterval, clearTimeout, clearInterval, setImmediate, performance } = source);
    dateNow = now;
  };
  // In the console's type check, the global `performance` has the browser's narrower type.
  bind(globalThis as typeof globalThis & typeof saved, () => Date.now());
  return () => bind(saved, savedDateNow);
}

export function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

const resolved = Promise.resolve();

export function queueMicrotask(callback: () => void): void {
  void resolved.then(callback);
}

/** A substitute supports only the forms of call that the library uses. */
function unlessFake<T extends { readonly name: string }>(builtin: T, substitute: () => unknown): T {
  return isFake(builtin) ? ((substitute() as T | undefined) ?? builtin) : builtin;
}

/**
 * Returns a substitute for `setTimeout` or `setInterval`. It takes the `Timeout` class from the idle
 * timer of an unconnected socket, which is never faked. Returns undefined if it finds no such timer.
 */
function timerFactory({ repeats }: { readonly repeats: boolean }) {
  const { Socket } = process.getBuiltinModule("node:net");
  const socket = new Socket().setTimeout(1000);
  const key = Object.getOwnPropertySymbols(socket).find((one) => one.description === "timeout");
  const Timeout: TimeoutClass | undefined = key && Reflect.get(socket, key)?.constructor;
  socket.destroy();
  if (Timeout === undefined) return undefined;
  // A new Timeout is not scheduled until `refresh` is called.
  return (callback: () => void, delayMs?: number, ...args: unknown[]) =>
    new Timeout(callback, delayMs, args, repeats, true).refresh();
}

function closeTimer(timer: NodeJS.Timeout | undefined): void {
  timer?.close?.();
}

function runNextTurn(callback: (...args: unknown[]) => void, ...args: unknown[]): void {
  void scheduler.yield().then(() => callback(...args));
}
