/** Assertions of internal invariants. Invalid disk, network or user input gets a coded error. */

/** Stays enabled in production, where a wrong result is worse than a crash. */
export function assert(claim: boolean, because: string): asserts claim {
  if (!claim) throw new Error(`assertion failed: ${because}`);
}

/** Exhaustiveness check: fails to compile if a switch misses a member of a union. */
export function unreachable(value: never): never {
  throw new Error(`assertion failed: unhandled case ${JSON.stringify(value)}`);
}
