/** Assertions for internal invariants. Do not use them to validate disk, network or user input. */

/** Throws if `condition` is false, also in production: a wrong result is worse than a crash. */
export function assert(condition: boolean, message: string): asserts condition {
  if (!condition) throw new Error(`assertion failed: ${message}`);
}

/** Exhaustiveness check: fails to compile if a switch misses a member of a union. */
export function unreachable(value: never): never {
  throw new Error(`assertion failed: unhandled case ${JSON.stringify(value)}`);
}
