/** Times to live: checked, and turned into the absolute time at which an entry disappears. */

import { EngineError } from "../errors.ts";
import { describe } from "./text.ts";

/** Ten years: a longer one is a mistake in the unit. */
export const ttlMsMax = 10 * 365 * 24 * 3600 * 1000;

export function expiryOf(ttlMs: number, now: number): number {
  if (typeof ttlMs !== "number") {
    throw new TypeError(`ttlMs must be a number of milliseconds, got ${describe(ttlMs)}`);
  }
  if (!(ttlMs > 0 && ttlMs <= ttlMsMax)) {
    throw new EngineError(
      "TTL_INVALID",
      `ttlMs is ${ttlMs}, it must be above 0 and at most ${ttlMsMax} (ten years)`,
    );
  }
  return Math.ceil(now + ttlMs);
}

/** SSTables store expiry times in 48 bits. */
const expiryMax = 2 ** 48 - 1;

export function absoluteExpiryOf(expiresAtMs: number): number {
  if (Number.isInteger(expiresAtMs) && expiresAtMs > 0 && expiresAtMs <= expiryMax) {
    return expiresAtMs;
  }
  throw new EngineError(
    "TTL_INVALID",
    `expiresAtMs is ${String(expiresAtMs)}, it must be whole Unix milliseconds, 1 to ${expiryMax}`,
  );
}
