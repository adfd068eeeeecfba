/** Creates the operation IDs that identify writes across retries. */

import { dateNow } from "../../native-free-engine/base/real-timers.ts";
import { siblingSetMax } from "../core/base/limits.ts";
import type { Operation } from "../core/versions/operations.ts";

/** A put of several siblings also uses the nonces that follow its own. */
const nonceStep = siblingSetMax + 1;

let lastAt = 0;
let lastNonce = 0;

/**
 * Nonces start at a random value in each millisecond, then ascend. A node completes a set in one
 * round trip only if its ID is the key's newest, so consecutive writes need ascending IDs.
 */
export function newOperation(): Operation {
  const at = dateNow();
  lastNonce = (at === lastAt ? lastNonce + nonceStep : Math.random() * 0xf0000000) >>> 0;
  lastAt = at;
  return { at, nonce: lastNonce, retried: false };
}
