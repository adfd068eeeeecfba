/**
 * The blocking functions of node:child_process, with a default timeout. Vitest cannot interrupt a
 * blocked worker, so a test's own timeout does not cover them.
 */
import childProcess from "node:child_process";
import { timeouts } from "./timeouts.mjs";

const limit = { timeout: timeouts.waitMs, killSignal: "SIGKILL" };

/** Throws on a timeout. Other failures, such as a missing program, are in the result. */
export function spawnSync(program, args, options) {
  const result = childProcess.spawnSync(program, args, { ...limit, ...options });
  if (result.error?.code === "ETIMEDOUT") throw result.error;
  return result;
}

export function execFileSync(program, args, options) {
  return childProcess.execFileSync(program, args, { ...limit, ...options });
}
