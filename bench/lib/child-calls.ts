/** Calls the functions of a child process. Calls must not overlap. */
import { fork } from "node:child_process";
import { once } from "node:events";
import { messageOf } from "../../src/errors.ts";
import { onExit } from "./cleanup.ts";

type Functions<C> = Record<keyof C, (argument: never) => Promise<unknown>>;

export interface CallableChild<C extends Functions<C>> extends AsyncDisposable {
  readonly pid: number;
  /** Rejects if the function throws or the child exits. */
  call<N extends keyof C>(
    name: N,
    ...argument: Parameters<C[N]>
  ): Promise<Awaited<ReturnType<C[N]>>>;
  /** Kills the child with SIGKILL, and waits for its exit. */
  close(): Promise<void>;
}

interface ChildOptions {
  /** Name of a script in dist/bench/, without the extension. */
  readonly script: string;
  /** The child reads this value with `childTask`. */
  readonly task: object;
  readonly execArgv?: readonly string[];
  /** The child is killed after this time, so that a hung database cannot stop a whole run. */
  readonly secondsMax?: number;
}

export function forkCallable<C extends Functions<C>>(options: ChildOptions): CallableChild<C> {
  const { script, task, execArgv = [], secondsMax = 0 } = options;
  const child = fork(new URL(`../bench/${script}.js`, import.meta.url), [JSON.stringify(task)], {
    execArgv: [...execArgv],
    // Redirect the child's stdout to stderr, because stdout is reserved for results.
    stdio: ["ignore", 2, 2, "ipc"],
    timeout: Math.ceil(1000 * secondsMax),
    killSignal: "SIGKILL",
  });
  const kill = (): void => void child.kill("SIGKILL");
  const unregister = onExit(kill);
  const exited = once(child, "exit");
  const close = async (): Promise<void> => {
    kill();
    await exited;
    unregister();
  };
  return {
    pid: child.pid!,
    async call(name, ...[argument]) {
      child.send({ name, argument }, () => {});
      const [reply] = await Promise.race([
        once(child, "message"),
        exited.then(([code, signal]) => [{ error: `${script} exited with ${signal ?? code}` }]),
      ]);
      if (reply.error !== undefined) throw new Error(reply.error);
      return reply.result;
    },
    close,
    [Symbol.asyncDispose]: close,
  };
}

/** In a child, returns the `task` that the parent passed. */
export function childTask<T>(): T {
  return JSON.parse(process.argv[2] ?? "null") as T;
}

/** In a child, runs the parent's calls, and exits with the parent. */
export function serveCalls<C extends Functions<C>>(calls: C): void {
  process.on("message", ({ name, argument }: { name: keyof C; argument: never }) => {
    calls[name](argument).then(
      (result) => process.send?.({ result }),
      (error) => process.send?.({ error: messageOf(error) }),
    );
  });
  process.on("disconnect", () => process.exit());
}
