/** The function that `modify` takes, shared by the engine and the cluster client. */

import type { ValueInput } from "./value-encoding.ts";

/** Return this from the function of `modify` to delete the key. */
// A registered symbol is the same value in every bundle and every copy of the package.
export const DELETE: unique symbol = Symbol.for("everwrite.DELETE");

/**
 * Computes a key's new value, or `DELETE`. The argument is undefined if the key is absent, and
 * returning undefined then leaves it absent.
 */
export type ModifyFunction<V> = (
  value: V | undefined,
) =>
  | ValueInput<V>
  | typeof DELETE
  | undefined
  | PromiseLike<ValueInput<V> | typeof DELETE | undefined>;

// No caller can return this symbol. Without a unique symbol in the expected type, TypeScript widens
// the result of `() => DELETE` to `symbol`, which then matches no later overload either.
declare const noValue: unique symbol;

/** A `ModifyFunction` that always returns a value, so that `modify` resolves to one. */
export type ReplaceFunction<V> = (
  value: V | undefined,
) => ValueInput<V> | typeof noValue | PromiseLike<ValueInput<V> | typeof noValue>;

export const missingResultMessage =
  "the function of modify returned undefined; return the new value, or DELETE to delete the key";

export function isThenable(value: unknown): value is PromiseLike<unknown> {
  return (
    typeof value === "object" &&
    value !== null &&
    "then" in value &&
    typeof value.then === "function"
  );
}
