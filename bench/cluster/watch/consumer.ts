/**
 * Runs the consumer of a measurement in its own process, so that it does not share an event loop
 * with the writer, and so that its memory can be measured.
 */
import { forkCallable } from "../../lib/child-calls.ts";
import type { Percentiles } from "../../lib/latency.ts";
import type { Topic } from "./subscription.ts";

export interface ConsumerTask {
  readonly store: string;
  readonly endpoints: readonly string[];
}

export interface Viewers {
  readonly topic: Topic;
  /** Default: 1. */
  readonly count?: number;
  /** With "key", viewer number i watches only the key of write number i. Default: "prefix". */
  readonly selection?: "prefix" | "key";
  readonly stalls?: boolean;
  /** Count `stale` events, instead of failing. */
  readonly countsStale?: boolean;
  /** A stream that ends waits for `resume`, instead of failing. */
  readonly resumes?: boolean;
  /** Enlarges the process's young generation, because each of its pauses delays every viewer. */
  readonly collectsRarely?: boolean;
}

/** Calls must not overlap. All times are those of `monotonicMs`. */
export interface ConsumerCalls {
  /** Resolves once every viewer is ready. Later calls ignore the viewers of an earlier `open`. */
  open(viewers: Viewers): Promise<void>;
  /**
   * Waits until every viewer has the first `count` writes, and returns the number of `stale`
   * events and of resets after the first. Rejects if any subscription has failed.
   */
  deliveries(count: number): Promise<{ readonly resets: number; readonly stale: number }>;
  /** The writes that the first viewer got after a time, and how long the last one took. */
  backlog(since: number): Promise<{ readonly writes: number; readonly ms: number }>;
  /** The time from `since[i]` to the event of write number `first + i`, over all viewers. */
  latency(writes: { first: number; since: readonly number[] }): Promise<Percentiles>;
  /** Reopens all streams at once, until each is ready. Returns the error of each failed request. */
  resume(): Promise<readonly string[]>;
}

export interface Consumer extends ConsumerCalls, AsyncDisposable {
  readonly pid: number;
}

/** A clock that all processes of a machine share. */
export function monotonicMs(): number {
  const [seconds, nanoseconds] = process.hrtime();
  return 1e3 * seconds + nanoseconds / 1e6;
}

/** Resolves once every viewer is ready. */
export async function startConsumer(task: ConsumerTask, viewers: Viewers): Promise<Consumer> {
  const semiSpace = ["--min-semi-space-size=64", "--max-semi-space-size=64"];
  const execArgv = viewers.collectsRarely ? semiSpace : [];
  const { pid, call, close } = forkCallable<ConsumerCalls>({
    script: "watch-child",
    label: `the consumer of ${task.store}`,
    task,
    execArgv,
  });
  await call("open", viewers).catch(async (error: unknown) => {
    await close();
    throw error;
  });
  return {
    pid,
    open: (others) => call("open", others),
    deliveries: (count) => call("deliveries", count),
    backlog: (since) => call("backlog", since),
    latency: (writes) => call("latency", writes),
    resume: () => call("resume"),
    [Symbol.asyncDispose]: close,
  };
}
