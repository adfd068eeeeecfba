/**
 * Coordinates a put that arrived late (requests/late-writes.ts). It could take the newest timestamp
 * and hide later writes, or bring back a deleted key. The coordinator therefore reads first.
 */

import type { Millis } from "../base/ids.ts";
import { deadlineMsMax, deadlineMsMin } from "../base/limits.ts";
import type { PutCommand, Result, ResultCallback, ResultOf, SendTime } from "../commands.ts";
import { type LateCheck, lwwAgeMsMax, silentOwnerMs } from "../requests/late-writes.ts";
import type { QuorumCommand } from "../requests/validate.ts";
import { containsOperation } from "../versions/operations.ts";
import { emptyContext } from "../versions/versions.ts";

export interface LatePutDeps {
  readonly isLww: boolean;
  /** The quorum of the read. */
  readonly r: number;
  /** Returns a check as of the current time. */
  lateCheck(): LateCheck;
  /** Coordinates a get or a put on this node, without further checks. */
  run(command: QuorumCommand, answer: ResultCallback): void;
}

/** Whether the write could be late in some bucket. It saves most writes the bucket lookup. */
export function mayBeLate({ at, deadlineAt, caller, isAwaited }: SendTime, now: Millis): boolean {
  if (caller === "unknown" || now > deadlineAt) return true;
  return now - at > (isAwaited ? silentOwnerMs : lwwAgeMsMax);
}

export function coordinateLatePut(
  deps: LatePutDeps,
  put: PutCommand,
  sent: SendTime,
  answer: ResultCallback,
): void {
  const { key, strict, operation } = put;
  const first = deps.lateCheck();
  const elapsedMs = (): Millis => Math.round(deps.lateCheck().now - first.now);
  const remainingMs = (): Millis => Math.max(deadlineMsMin, put.deadlineMs - elapsedMs());
  const refuse = (): void => answer(deps.lateCheck().refusal(sent));
  const read = (onFound: (found: ResultOf<"found">) => void): void => {
    // Leave the caller time to retry if the read fails.
    const deadlineMs = Math.max(deadlineMsMin, remainingMs() >> 2);
    deps.run({ kind: "get", key, r: deps.r, strict, deadlineMs, trace: false }, (result: Result) =>
      result.kind === "found" ? onFound(result) : refuse(),
    );
  };
  const decide = (stored: ResultOf<"found">): void => {
    const check = deps.lateCheck();
    const isDuplicate = containsOperation(stored.context.operations, operation);
    // With a context, a duplicate does not replace the siblings of a last-write-wins key.
    const context = isDuplicate ? (put.context ?? emptyContext) : put.context;
    const write = { operation, sent, isDeduplicated: true, isLww: deps.isLww, followsWrite: false };
    if (!isDuplicate && check.refusesOrdinaryWrite(write, stored)) refuse();
    else deps.run({ ...put, context, deadlineMs: remainingMs() }, answer);
  };

  // In other buckets a put replaces only what it saw, so a short delay is not worth a read.
  const needsRead =
    (deps.isLww && !sent.isAwaited) ||
    (first.mayBeAbandoned(sent) &&
      (sent.caller === "unknown" || first.delayMs(sent) > silentOwnerMs));
  if (first.isAbandoned(sent, true)) refuse();
  else if (!needsRead) deps.run(put, answer);
  // Tombstone GC may have removed every trace of a later delete.
  else if (deps.isLww && first.now - sent.at > deadlineMsMax) refuse();
  else {
    read((stored) => {
      // Read again if this node may have paused during the read. Also do so for a duplicate, so
      // that read repair first delivers the stored attempt, whose timestamp then stands.
      const isSlow = elapsedMs() > lwwAgeMsMax;
      if (isSlow || containsOperation(stored.context.operations, operation)) read(decide);
      else decide(stored);
    });
  }
}
