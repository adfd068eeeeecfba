/** Names a part of a value in an error message, as in `value.users[2]["first name"]`. */

const stepsMax = 16;
const nameLengthMax = 64;

/** Returns the step to an object's field or, for a number, to an array's element. */
export function pathStep(name: string | number): string {
  if (typeof name === "number") return `[${name}]`;
  if (name.length > nameLengthMax) return pathStep(`${name.slice(0, nameLengthMax - 3)}...`);
  return /^[a-z_$][\w$]*$/i.test(name) ? `.${name}` : `[${JSON.stringify(name)}]`;
}

/** Returns " at PATH", or "" for the value itself. Omits the middle of a long path. */
export function atPath(steps: readonly string[]): string {
  if (steps.length === 0) return "";
  if (steps.length <= stepsMax) return ` at value${steps.join("")}`;
  const [first, last] = [steps.slice(0, stepsMax / 2), steps.slice(-stepsMax / 2)];
  return ` at value${first.join("")} ... ${last.join("")}`;
}
