/** Lets a call's signal end its wait for work that cannot be cancelled, such as the caller's function. */

import { AbortWatch } from "../timing/abort-watch.ts";
import { abortedError } from "./call.ts";

const aborts = new AbortWatch<() => void>((onAbort) => onAbort());

/** Settles as `work` does, or rejects with ABORTED. The outcome of `work` is then ignored. */
export function untilAborted<T>(
  work: T | Promise<T>,
  signal: AbortSignal | undefined,
  applied: "no" | "maybe",
): T | Promise<T> {
  if (signal === undefined) return work;
  const aborted = Promise.withResolvers<never>();
  const onAbort = (): void => aborted.reject(abortedError(signal, applied));
  if (signal.aborted) onAbort();
  else aborts.add(signal, onAbort);
  return Promise.race([work, aborted.promise]).finally(() => aborts.delete(signal, onAbort));
}
