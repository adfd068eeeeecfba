/** Implements the `onDegraded` option. */
import type { BytesInput, ReadOptions, Stored } from "../api.ts";

/** The result of a call that returns a bare value to its caller. */
export interface Outcome<T> extends Pick<Stored, "degraded"> {
  readonly value: T;
}

/** Without the option it returns `result` itself, which saves a promise per call. */
export function reportIfDegraded<T extends Pick<Stored, "degraded">>(
  result: Promise<T>,
  key: BytesInput,
  { onDegraded }: Pick<ReadOptions, "onDegraded">,
): Promise<T> {
  if (onDegraded === undefined) return result;
  return result.then((settled) => {
    if (settled.degraded) onDegraded(key);
    return settled;
  });
}
