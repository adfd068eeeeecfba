/** Gives each key of a listener's lookup (calls/lookup.ts) its own result, as separate gets would. */

import type { CallBackend } from "../../calls/backend.ts";
import { isClusterError } from "../../errors.ts";
import type { PageEntry } from "../../protocol/commands.ts";
import { retryIfOverloaded } from "./batches.ts";

/**
 * Yields a result for each key, in order. A key for which `check` throws is not looked up. A failure of the
 * lookup is the result of all remaining keys. It ends early, and leaves the remaining keys to the caller,
 * if the node has no views or a key is damaged.
 */
export async function* lookUpEach<T>(
  keys: readonly Uint8Array[],
  check: (key: Uint8Array) => void,
  lookUp: (keys: readonly Uint8Array[]) => AsyncIterable<readonly PageEntry[]>,
  convert: (entry: PageEntry) => T,
): AsyncGenerator<PromiseSettledResult<T>> {
  const refusals = keys.map((key): PromiseRejectedResult | undefined => {
    try {
      check(key);
      return undefined;
    } catch (reason) {
      return { status: "rejected", reason };
    }
  });
  let at = 0;
  try {
    for await (const entries of lookUp(keys.filter((_, index) => !refusals[index])))
      for (const entry of entries) {
        while (refusals[at] !== undefined) yield refusals[at++]!;
        at += 1;
        yield { status: "fulfilled", value: convert(entry) };
      }
    while (refusals[at] !== undefined) yield refusals[at++]!;
  } catch (reason) {
    if (isClusterError(reason, "CORRUPTION")) return;
    for (; at < keys.length; at++) yield refusals[at] ?? { status: "rejected", reason };
  }
}

export function withOverloadRetries(backend: CallBackend): CallBackend {
  const send: CallBackend["send"] = (command) =>
    retryIfOverloaded(() => backend.send(command), command.deadlineMs);
  return { ...backend, send };
}
