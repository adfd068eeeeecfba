/** Calls the functions of a long-running child process. Calls must not overlap. */
import { fork } from "node:child_process";
import { once } from "node:events";
import { onExit } from "./cleanup.ts";

type Functions<C> = Record<keyof C, (argument: never) => Promise<unknown>>;

export interface CallableChild<C extends Functions<C>> {
  readonly pid: number;
  call<N extends keyof C>(
    name: N,
    ...argument: Parameters<C[N]>
  ): Promise<Awaited<ReturnType<C[N]>>>;
  /** Kills the child, and waits for its exit. */
  close(): Promise<void>;
}

interface CallableChildOptions {
  /** Name of a script in dist/bench/, without the extension. */
  readonly script: string;
  /** Names the child in errors. */
  readonly label: string;
  /** Passed as JSON in the first argument. */
  readonly task: object;
  readonly execArgv: readonly string[];
}

export function forkCallable<C extends Functions<C>>(
  options: CallableChildOptions,
): CallableChild<C> {
  const { script, label, task, execArgv } = options;
  const path = new URL(`../bench/${script}.js`, import.meta.url);
  const child = fork(path, [JSON.stringify(task)], { execArgv: [...execArgv] });
  const kill = (): void => void child.kill("SIGKILL");
  const unregister = onExit(kill);
  const exited = once(child, "exit");
  return {
    pid: child.pid!,
    call(name, ...[argument]) {
      child.send({ name, argument }, () => {});
      return Promise.race([
        once(child, "message"),
        exited.then(([code, signal]) => [{ error: `it exited with ${signal ?? code}` }]),
      ]).then(([reply]) => {
        if (reply.error !== undefined) throw new Error(`${label} failed: ${reply.error}`);
        return reply.result;
      });
    },
    async close() {
      kill();
      await exited;
      unregister();
    },
  };
}

/** Runs the parent's calls, and exits with the parent. */
export function serveCalls<C extends Functions<C>>(calls: C): void {
  process.on("message", ({ name, argument }: { name: keyof C; argument: never }) => {
    calls[name](argument).then(
      (result) => process.send?.({ result }),
      (error) => process.send?.({ error: error instanceof Error ? error.message : String(error) }),
    );
  });
  process.on("disconnect", () => process.exit());
}
