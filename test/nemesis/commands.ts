/** Runs system commands synchronously. */
import { execFileSync } from "../support/blocking-spawn.mjs";

export function runSystemCommand(program: string, ...args: readonly string[]): string {
  return execFileSync(program, args, { encoding: "utf8", stdio: ["ignore", "pipe", "pipe"] });
}

/** Runs `attempt` and returns the last line of its error, or undefined on success. */
export function failureReason(attempt: () => void): string | undefined {
  try {
    attempt();
    return undefined;
  } catch (error) {
    const { stderr, message } = error as { readonly stderr?: unknown; readonly message: string };
    const output = String(stderr ?? "").trim();
    return (output === "" ? message : output).split("\n").at(-1) ?? message;
  }
}
