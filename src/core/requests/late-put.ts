/**
 * Checks a write that reached its coordinator late. Its caller may have given up on this attempt
 * and written the key again. The attempt would then take the newest timestamp and hide the later
 * writes, or bring back a deleted key.
 *
 * The coordinator reads the key first, and refuses the attempt if it could undo a later write. A
 * caller that is still waiting retries. The attempt is never dropped or backdated, because its send
 * time is only an estimate.
 */

import { type Failed, failed } from "../base/failure.ts";
import type { Millis } from "../base/ids.ts";
import { deadlineMsMax, deadlineMsMin, recentOperationsMax } from "../base/limits.ts";
import type { PutCommand, Result, ResultCallback, ResultOf, SendTime } from "../commands.ts";
import { containsOperation, isNewerThanAll } from "../versions/operations.ts";
import { emptyContext } from "../versions/versions.ts";
import type { QuorumCommand } from "./validate.ts";

/** Under last-write-wins, a write is late after this time. Other writes are late at their deadline. */
const lwwAgeMsMax = 50;

export interface LatePutDeps {
  readonly isLww: boolean;
  /** The quorum of the read. */
  readonly r: number;
  wallTime(): Millis;
  /** Coordinates a get or a put on this node, without further checks. */
  run(command: QuorumCommand, answer: ResultCallback): void;
}

/** Whether the write could be late in some bucket. It saves most writes the bucket lookup. */
export function mayBeLate({ at, deadlineAt, isAwaited }: SendTime, wallTime: Millis): boolean {
  return wallTime > deadlineAt || (!isAwaited && wallTime - at > lwwAgeMsMax);
}

export function coordinateLatePut(
  deps: LatePutDeps,
  put: PutCommand,
  sent: SendTime,
  answer: ResultCallback,
): void {
  const { key, strict, operation } = put;
  const startedAt = deps.wallTime();
  const remainingMs = (): Millis =>
    Math.max(deadlineMsMin, put.deadlineMs - Math.max(0, Math.round(deps.wallTime() - startedAt)));
  const refuse = (): void => answer(lateWriteRefusal(sent, deps.wallTime()));
  const read = (onFound: (found: ResultOf<"found">) => void): void => {
    // Leave the caller time to retry if the read fails.
    const deadlineMs = Math.max(deadlineMsMin, remainingMs() >> 2);
    deps.run({ kind: "get", key, r: deps.r, strict, deadlineMs, trace: false }, (result: Result) =>
      result.kind === "found" ? onFound(result) : refuse(),
    );
  };
  const decide = (stored: ResultOf<"found">): void => {
    const isDuplicate = containsOperation(stored.context.operations, operation);
    // With a context, a duplicate does not replace the siblings of a last-write-wins key.
    const context = isDuplicate ? (put.context ?? emptyContext) : put.context;
    if (!isDuplicate && mayUndoWrite(put, sent, stored, deps.wallTime())) refuse();
    else deps.run({ ...put, context, deadlineMs: remainingMs() }, answer);
  };

  if (!deps.isLww && startedAt <= sent.deadlineAt) deps.run(put, answer);
  // Tombstone GC may have removed every trace of a later delete.
  else if (deps.isLww && startedAt - sent.at > deadlineMsMax) refuse();
  else {
    read((stored) => {
      // Read again if this node may have paused during the read. Also do so for a duplicate, so
      // that read repair first delivers the stored attempt, whose timestamp then stands.
      const isSlow = deps.wallTime() - startedAt > lwwAgeMsMax;
      if (isSlow || containsOperation(stored.context.operations, operation)) read(decide);
      else decide(stored);
    });
  }
}

export function lateWriteRefusal(sent: Pick<SendTime, "at">, wallTime: Millis): Failed {
  const problem = `the write was delayed by up to ${Math.round(wallTime - sent.at)} ms`;
  const message = `${problem} and could undo a later write of the key; retry`;
  // A retry delay tells the client to retry on this node, which then knows that it is waiting.
  return failed("NOT_READY", message, { retryAfterMs: 1 });
}

/** Whether the caller may have finished with the write, and the key was written afterwards. */
export function mayUndoWrite(
  { operation }: Pick<PutCommand, "operation">,
  sent: SendTime,
  { context: { operations }, written }: ResultOf<"found">,
  wallTime: Millis,
): boolean {
  if (wallTime > sent.deadlineAt) {
    // The node creates the ID of an HTTP write when it reads the request, so that ID is the newest.
    // A value has its coordinator's time. A delete leaves only the time in its operation ID.
    const writtenAt = Math.max(operations[0]?.at ?? 0, ...written.map(({ time }) => time));
    return !isNewerThanAll(operation, operations) || writtenAt >= sent.at;
  }
  // The caller is still waiting unless another attempt succeeded, whose ID may have been evicted.
  const oldestRecent = operations[recentOperationsMax - 1];
  return oldestRecent !== undefined && !isNewerThanAll(operation, [oldestRecent]);
}
