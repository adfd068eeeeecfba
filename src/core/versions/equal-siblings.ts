/**
 * Siblings with equal bytes are no conflict, so every interface reads them as one value. They stay
 * separate in storage, because each has its own dot and expiry time. Apply a resolver first: one
 * that adds up siblings needs every copy.
 */
import { compare } from "../../../native-free-engine/base/bytes.ts";

/** Also true for no values and for one. */
export function areAllEqual(values: readonly Uint8Array[]): boolean {
  for (let i = 1; i < values.length; i++) {
    if (values[i]!.length !== values[0]!.length || compare(values[i]!, values[0]!) !== 0)
      return false;
  }
  return true;
}
