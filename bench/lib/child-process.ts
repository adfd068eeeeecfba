/** Helpers for running a benchmark in a child process, for both the parent and the child. */
import { fork, type StdioOptions } from "node:child_process";
import { fileURLToPath } from "node:url";
import { selfKillStatus } from "../../src/process/child-processes.ts";
import { onExit } from "./cleanup.ts";

export interface ChildOptions<T> {
  /** Name of a script in dist/bench/, without the extension. */
  readonly script: string;
  readonly argument: string;
  readonly timeoutMs: number;
  readonly execArgv?: readonly string[];
  readonly onMessage: (message: T) => void;
}

export type ChildExitStatus = `code ${number}` | NodeJS.Signals;

/** Resolves after the child has exited and all its messages have been delivered. */
export function runChild<T>(request: ChildOptions<T>): Promise<ChildExitStatus> {
  const { script, argument, timeoutMs, execArgv = [], onMessage } = request;
  const path = fileURLToPath(new URL(`../bench/${script}.js`, import.meta.url));
  // Redirect the child's stdout to stderr, because stdout is reserved for results.
  const stdio: StdioOptions = ["ignore", 2, 2, "ipc"];
  const child = fork(path, [argument], { stdio, execArgv: [...process.execArgv, ...execArgv] });
  const kill = (): void => void child.kill("SIGKILL");
  const unregister = onExit(kill);
  const timer = setTimeout(kill, timeoutMs);
  child.on("message", (message) => onMessage(message as T));
  return new Promise((resolve) => {
    child.on("close", (code, signal) => {
      clearTimeout(timer);
      unregister();
      resolve(signal ?? `code ${code ?? 1}`);
    });
  });
}

export interface ChildResultOptions {
  readonly script: string;
  readonly argument: string;
  readonly minutesMax: number;
  /** Set for a child that kills itself to simulate a crash. */
  readonly allowSigkill?: boolean;
}

/** Runs a child and returns its last message. Throws if the child fails or sends nothing. */
export async function runChildForResult<T>(options: ChildResultOptions): Promise<T> {
  const { script, argument, minutesMax, allowSigkill = false } = options;
  const sent: T[] = [];
  const onMessage = (message: T): void => void sent.push(message);
  const exitStatus = await runChild({
    script,
    argument,
    timeoutMs: minutesMax * 60_000,
    onMessage,
  });
  const answer = sent.at(-1);
  const succeeded = exitStatus === "code 0" || (allowSigkill && exitStatus === selfKillStatus);
  if (succeeded && answer !== undefined) return answer;
  throw new Error(`${script} ${argument} exited with ${exitStatus}`);
}

/** Entry point of a child: calls `work` with the JSON task from the command line. */
export function runChildTask<T>(work: (task: T) => Promise<void>): void {
  // Exit if the parent dies.
  process.once("disconnect", () => process.exit());
  work(JSON.parse(process.argv[2] ?? "null") as T).then(
    () => process.disconnect(),
    (error: unknown) => {
      console.error(error);
      process.exit(1);
    },
  );
}

export function sendToParent<T extends object>(message: T): Promise<void> {
  return new Promise((resolve, reject) => {
    if (process.send === undefined)
      throw new Error("this script must be started by the benchmark runner");
    process.send(message, (error: Error | null) => (error === null ? resolve() : reject(error)));
  });
}
