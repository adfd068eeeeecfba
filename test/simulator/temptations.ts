/** One example of each nondeterministic call that the determinism guard must reject. */
import { randomBytes, randomUUID } from "node:crypto";
import { existsSync, readdirSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

export const wallClock = (): unknown => Date.now();
export const newDate = (): unknown => new Date();
export const stopwatch = (): unknown => performance.now();
export const uptime = (): unknown => process.uptime();
export const finerStopwatch = (): unknown => process.hrtime();
export const finestStopwatch = (): unknown => process.hrtime.bigint();
export const chance = (): unknown => Math.random();
export const cryptoBytes = (): unknown => randomBytes(4);
export const cryptoName = (): unknown => randomUUID();
export const cryptoValues = (): unknown => crypto.getRandomValues(new Uint8Array(4));
export const timer = (): unknown => clearTimeout(setTimeout(() => {}, 0));
export const promisedTimer = (): unknown => void sleep(0);
export const timeUp = (): unknown => AbortSignal.timeout(1);
export const interval = (): unknown => clearInterval(setInterval(() => {}, 1_000));
export const nextTurn = (): unknown => clearImmediate(setImmediate(() => {}));
export const fileName = (): unknown => existsSync("/");
export const directory = (): unknown => readdirSync("/");
