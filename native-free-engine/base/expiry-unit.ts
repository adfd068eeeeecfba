/** Detects an expiry time in Unix seconds, as in a JWT. Read as milliseconds, it is in the 1970s. */

/** As seconds, these bounds are in 1973 and 5138. As milliseconds, both are before April 1973. */
export const unixSecondsMin = 1e8;
export const unixSecondsMax = 1e11;

let hasWarned = false;

/** Warns once per process. A time in the past is valid, so the write cannot be refused. */
export function warnIfSeconds(option: string, time: number, now: number): void {
  if (time >= unixSecondsMax || time < unixSecondsMin || time > now || hasWarned) return;
  hasWarned = true;
  const problem = `${option} ${time} looks like seconds, but is read as milliseconds since 1970`;
  process.emitWarning(`${problem}, so the write deletes the key; multiply it by 1000`, {
    code: "EVERWRITE_EXPIRY_IN_SECONDS",
  });
}
