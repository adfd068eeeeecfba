/**
 * Timers and clocks that keep running while an application's tests use fake timers. The build
 * replaces each use of the corresponding global with an import from this module (see .build.mjs).
 * Everwrite's own unit tests run the sources, so they can still fake the globals.
 */
import { performance } from "node:perf_hooks";
import timers from "node:timers";
import { scheduler } from "node:timers/promises";

export { performance };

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
export const setTimeout = isFake(timers.setTimeout)
  ? (timerFactory({ repeats: false }) ?? timers.setTimeout)
  : timers.setTimeout;
export const setInterval = isFake(timers.setInterval)
  ? (timerFactory({ repeats: true }) ?? timers.setInterval)
  : timers.setInterval;
export const clearTimeout = isFake(timers.clearTimeout) ? closeTimer : timers.clearTimeout;
export const clearInterval = isFake(timers.clearInterval) ? closeTimer : timers.clearInterval;
export const setImmediate = isFake(timers.setImmediate) ? runNextTurn : timers.setImmediate;

const resolved = Promise.resolve();

export function queueMicrotask(callback: () => void): void {
  void resolved.then(callback);
}

/** Replaces `Date.now`. Clients and nodes must agree on the time with other processes. */
export function dateNow(): number {
  const date = globalThis.Date;
  return isFake(date) ? Math.floor(performance.timeOrigin + performance.now()) : date.now();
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
