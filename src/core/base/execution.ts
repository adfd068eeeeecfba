/** What the core and the executor (executor/executor.ts) exchange. */

import type { EventLoopView } from "../../model/base/event-loop.ts";
import type { Millis } from "../../model/base/ids.ts";
import type { Key } from "../../model/base/key.ts";
import type { WaitCause } from "../../model/base/wait-causes.ts";
import type { Ballot } from "../../model/versions/ballots.ts";
import type { Versions } from "../../model/versions/versions.ts";
import type { AtomicCommand, OwnerCommand, Result } from "../../protocol/commands.ts";

/** What the core reads of the executor. */
export interface ExecutorView {
  /** The ballot of its writes. Every leader must use a higher one. */
  readonly ballot: Ballot;
  readonly localCallCount: number;
  /** The expiries that reads have reported, and that a full disk has not stored yet. */
  readonly dueExpiries: {
    has(key: Key): boolean;
    apply(key: Key, stored: Versions): Versions;
  };
  /** False only if the engine's record of the key is durable. */
  mayBeUnsynced(key: Key): boolean;
}

/** A pending command. Only the core calls its methods. */
export interface ExecutorTask<C = OwnerCommand | AtomicCommand> {
  readonly command: C;
  readonly deadlineAt: Millis;
  /** Once true, the executor skips the task, because its caller was told that it was not applied. */
  readonly isAnswered: boolean;
  /** The executor sets this when it writes the task's change. */
  mayBeApplied: boolean;
  /** The executor sets this when the task waits for a held key. */
  hasMetLock: boolean;
  /** Under overload, fails the task if too little time is left for its write. */
  refuseIfOutOfTime?(now: Millis): void;
  finish(now: Millis, result: Result): void;
}

export interface ExecutionOf<Kind, C> {
  readonly kind: Kind;
  readonly tasks: ExecutorTask<C>[];
  /** The executor keeps this up to date, for the log of slow requests. */
  waitsFor: WaitCause;
  /** For the check of late writes. */
  readonly clocks: {
    readonly loop: EventLoopView;
    wallTime(now: Millis): Millis;
    clockSkewMs(): Millis;
  };
}

/** A batch has one key and one evaluator. A group is a Redis pipeline's writes of distinct keys. */
export type KeyExecution = ExecutionOf<"batch" | "group", OwnerCommand>;
/** Tasks that the executor runs together. */
export type Execution = KeyExecution | ExecutionOf<"transaction", AtomicCommand>;

export type ExecutorEffect =
  /** An `executed` event follows for each task that is not answered first. */
  | { readonly kind: "execute"; readonly executions: readonly Execution[] }
  | { readonly kind: "end-executor" };
