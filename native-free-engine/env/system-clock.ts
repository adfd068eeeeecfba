/**
 * The real `Clock`. `sleep` keeps the process alive, so that a pending operation always settles.
 * Call `sleep` only while work is pending, or the process cannot exit.
 */

import { randomBytes } from "node:crypto";
import {
  clearTimeout,
  dateNow,
  performance,
  setImmediate,
  setTimeout,
} from "../base/real-timers.ts";
import type { Clock } from "./clock.ts";

export const systemClock: Clock = {
  // Unlike `dateNow`, this follows a fake date, so that an application's tests can expire TTLs.
  now: () => globalThis.Date.now(),
  realNow: () => dateNow(),
  elapsed: () => performance.now(),
  sleep: (ms) => (ms <= 0 ? nextTurn() : sleepUntil(performance.now() + ms)),
  setBackgroundTimer(ms, task) {
    const timer = setTimeout(task, ms).unref();
    return () => clearTimeout(timer);
  },
  setTimer(ms, task) {
    const timer = setTimeout(task, ms);
    return () => clearTimeout(timer);
  },
  // Node has no empty pool task. Generating one random byte is the cheapest without I/O.
  runEmptyPoolTask: () => new Promise((resolve) => randomBytes(1, () => resolve())),
};

function nextTurn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}

/**
 * Sleeps until `deadline`. Node's timers can fire slightly early, so the timer may be set again.
 */
function sleepUntil(deadline: number): Promise<void> {
  return new Promise((resolve) => {
    const onTimer = (): void => {
      const remainingMs = deadline - performance.now();
      if (remainingMs <= 0) resolve();
      else setTimeout(onTimer, Math.min(Math.ceil(remainingMs), timerMsMax));
    };
    onTimer();
  });
}

/** Maximum `setTimeout` delay. A longer delay overflows, and the timer fires at once. */
const timerMsMax = 2 ** 31 - 1;
