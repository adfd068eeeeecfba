/**
 * Runs the consumer of a measurement in its own process, so that it does not share an event loop
 * with the writer, and so that its memory can be measured.
 */
import { fork } from "node:child_process";
import { once } from "node:events";
import { onExit } from "../../lib/cleanup.ts";

export interface ConsumerTask {
  readonly store: string;
  readonly endpoints: readonly string[];
  readonly topic: string;
  readonly stalls?: boolean;
  /** The number of single keys to watch. Default: one subscription to all writes. */
  readonly idleWatches?: number;
}

export interface Deliveries {
  /** The `monotonicMs` of the first event of each write, by its index. */
  readonly times: readonly number[];
  /** Resets after the first. */
  readonly resets: number;
}

export type ConsumerReply = "ready" | Deliveries | { readonly error: string };

export interface Consumer extends AsyncDisposable {
  readonly pid: number;
  /** Waits for the events of the first `count` writes. Rejects if any subscription has failed. */
  deliveries(count: number): Promise<Deliveries>;
}

/** A clock that all processes of a machine share. */
export function monotonicMs(): number {
  return Number(process.hrtime.bigint()) / 1e6;
}

/** Resolves once every subscription is ready. */
export async function startConsumer(task: ConsumerTask): Promise<Consumer> {
  const script = new URL("../bench/watch-child.js", import.meta.url);
  const child = fork(script, [JSON.stringify(task)], { execArgv: [] });
  const kill = (): void => void child.kill("SIGKILL");
  const unregister = onExit(kill);
  const exited = once(child, "exit");
  const receive = async (): Promise<unknown> => {
    const [reply] = await Promise.race([
      once(child, "message"),
      exited.then(([code, signal]) => [{ error: `it exited with ${signal ?? code}` }]),
    ]);
    if (reply.error !== undefined) throw new Error(`the consumer failed: ${reply.error}`);
    return reply;
  };
  const close = async (): Promise<void> => {
    kill();
    await exited;
    unregister();
  };
  await receive().catch(async (error: unknown) => {
    await close();
    throw error;
  });
  return {
    pid: child.pid!,
    deliveries: (count) => {
      child.send(count, () => {});
      return receive() as Promise<Deliveries>;
    },
    [Symbol.asyncDispose]: close,
  };
}
