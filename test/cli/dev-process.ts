/** Runs `kvctl dev --json` as a process, until the test ends. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { onTestFinished } from "vitest";
import { kvctlPath } from "./run-kvctl.ts";

/** `temp` is the process's temporary directory. */
export function startDev(temp: string, ...args: string[]) {
  const child = spawn(process.execPath, [kvctlPath, "dev", "--json", ...args], {
    env: { ...process.env, TMPDIR: temp },
  });
  const closed = once(child, "close");
  const stdout = createInterface(child.stdout)[Symbol.asyncIterator]();
  const stderr = createInterface(child.stderr)[Symbol.asyncIterator]();
  const nextResult = async () => JSON.parse((await stdout.next()).value);
  async function end(signal: NodeJS.Signals) {
    child.kill(signal);
    return (await closed)[0];
  }
  onTestFinished(() => end("SIGKILL"));
  return {
    stdin: child.stdin,
    nextResult,
    nextError: async () => JSON.parse((await stderr.next()).value).error,
    /** Types a command, and returns its result. */
    type(command: string) {
      child.stdin.write(`${command}\n`);
      return nextResult();
    },
    end,
  };
}
