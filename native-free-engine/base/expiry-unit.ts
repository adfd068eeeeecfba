/**
 * Detects an expiry time in the wrong unit: Unix seconds, as in a JWT, or a duration. Read as Unix
 * milliseconds, both are in the 1970s, so the write would delete its key.
 */

/** As seconds, these bounds are in 1973 and 5138. As milliseconds, both are before April 1973. */
export const unixSecondsMin = 1e8;
export const unixSecondsMax = 1e11;

/**
 * Returns the message of the refusal, or undefined if `time` is acceptable. The time 1 is the usual
 * way to say "already expired". If `now` is itself in the 1970s, as under a fake clock, any time is plausible.
 */
export function expiryUnitProblem(option: string, time: number, now: number): string | undefined {
  if (time >= unixSecondsMax || time <= 1 || now < unixSecondsMax) return undefined;
  const [unit, remedy] =
    time >= unixSecondsMin ? ["seconds", "multiply it by 1000"] : ["a duration", "use ttlMs"];
  return `${option} ${time} looks like ${unit}, but must be milliseconds since 1970; ${remedy}`;
}
