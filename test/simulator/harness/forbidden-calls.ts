/** One example of each nondeterministic call that the determinism guard must reject. */
import { randomBytes, randomUUID } from "node:crypto";
import { existsSync, readdirSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

export const dateNow = (): unknown => Date.now();
export const newDate = (): unknown => new Date();
export const performanceNow = (): unknown => performance.now();
export const uptime = (): unknown => process.uptime();
export const hrtime = (): unknown => process.hrtime();
export const hrtimeBigint = (): unknown => process.hrtime.bigint();
export const mathRandom = (): unknown => Math.random();
export const cryptoBytes = (): unknown => randomBytes(4);
export const cryptoUuid = (): unknown => randomUUID();
export const cryptoValues = (): unknown => crypto.getRandomValues(new Uint8Array(4));
export const timer = (): unknown => clearTimeout(setTimeout(() => {}, 0));
export const promisedTimer = (): unknown => void sleep(0);
export const abortTimeout = (): unknown => AbortSignal.timeout(1);
export const interval = (): unknown => clearInterval(setInterval(() => {}, 1_000));
export const immediate = (): unknown => clearImmediate(setImmediate(() => {}));
export const fileExists = (): unknown => existsSync("/");
export const readDirectory = (): unknown => readdirSync("/");
