/** Recognises a counter operation on another kind of value, in the engine and the cluster client. */
import { hasCode, isError } from "../errors.ts";

/**
 * Returns whether `increment`, `getNumber` or a read with `as: "number"` failed because the value is
 * not a counter. The error has the code WRONG_TYPE, or, from `increment`, a `cause` with that code.
 */
export function isWrongTypeError(error: unknown): boolean {
  return hasCode(error, "WRONG_TYPE") || (isError(error) && hasCode(error.cause, "WRONG_TYPE"));
}
