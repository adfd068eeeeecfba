/**
 * Serves a `range` command from a view of a sole member's store (store/reads/view-pages.ts). A view outlasts
 * the ring in which it was opened, so a listing stays at its instant when the node gets another member.
 */

import { type Failed, failed } from "../../model/base/failure.ts";
import type { Millis, Partition } from "../../model/base/ids.ts";
import type { Key } from "../../model/base/key.ts";
import { deadlineMsMin } from "../../model/base/limits.ts";
import { consistentBucketsOf } from "../../model/ring/consistent-buckets.ts";
import { isSoleMember } from "../../model/ring/ring-state.ts";
import type { CommandOf, Result, ResultOf } from "../../protocol/commands.ts";
import type { StoreOutcome } from "../events.ts";
import {
  PendingCommand,
  type RequestDeps,
  timeoutCheckIntervalMs,
} from "../requests/pending-request.ts";
import { RemoteWait, type WaitSample } from "../requests/waits.ts";
import { tombstoneWaitOf } from "./page-replica.ts";

export function readsView(deps: RequestDeps, command: CommandOf<"range">): boolean {
  if (command.snapshot !== undefined || command.watchDc !== undefined) return false;
  return Boolean(command.view?.id) || mayOpenView(deps, command.bucket);
}

function mayOpenView(deps: RequestDeps, bucket: string): boolean {
  const ring = deps.ring();
  const consistency = consistentBucketsOf(ring.state).get(bucket);
  if (consistency === undefined || consistency.pending) return false;
  return isSoleMember(ring.state, deps.self);
}

export class PendingViewPage extends PendingCommand<CommandOf<"range">> {
  /** Set once the wait for the store has been sampled. */
  #wait: RemoteWait | undefined;
  /** Set while the store is reopening or rebuilding. The next timer tries again. */
  #notReady: Failed | undefined;

  /** Nothing was sent to this node as a replica. */
  receive(): void {}

  start(now: Millis): Millis {
    this.startedAt = now;
    this.#askStore();
    return this.onTimer(now);
  }

  onTimer(now: Millis): Millis {
    const { deadlineMs } = this.command;
    if (this.deps.loop.hasExpired(now, this.startedAt + deadlineMs))
      this.reply(
        this.#notReady ??
          failed("READ_TIMEOUT", `the disk returned no page within ${deadlineMs} ms`),
      );
    else if (this.#notReady !== undefined) this.#askStore();
    return Math.min(now + timeoutCheckIntervalMs, this.startedAt + deadlineMs);
  }

  override sampleWaits(sample: WaitSample): void {
    this.#wait ??= new RemoteWait("replica", this.deps.self);
    sample.set(this.command, [this.#wait]);
  }

  protected override reply(result: Result): void {
    if (this.isDone) return;
    super.reply(result);
    this.end();
  }

  #askStore(): void {
    const { deps, command } = this;
    const mayOpen = mayOpenView(deps, command.bucket);
    const isRebuilding = (one: Partition): boolean => deps.replicaState.of(one) === "rebuilding";
    const mustWait = mayOpen && deps.ring().heldPartitions().some(isRebuilding);
    this.#notReady = mustWait ? failed("NOT_READY", "the node is rebuilding its data") : undefined;
    if (mustWait) return;
    const [keysMax, reported] = [deps.tuning.viewPageKeysMax, deps.leader.dueExpiries];
    deps.effects.store(
      { kind: "view-page", command, mayOpen, keysMax, reported },
      (outcome, later) => this.#onOutcome(later, outcome),
    );
  }

  #onOutcome(now: Millis, outcome: StoreOutcome): void {
    if (this.isDone) return;
    const waitedMs = now - this.startedAt;
    this.#wait?.onReply(tombstoneWaitOf(this.deps.self, outcome, waitedMs), waitedMs);
    if (outcome.kind === "view-page") {
      const { entries, count, next, view, expired = [] } = outcome;
      this.#replyAfterReads(now, expired, { kind: "page", entries, count, next, view });
    } else if (outcome.kind === "failed") {
      const { code, message } = outcome;
      if (code === "NOT_READY" || code === "CLOSED") this.#notReady = failed("NOT_READY", message);
      else this.reply(failed(code, message));
    } else {
      const rest = { ...this.command, view: undefined, deadlineMs: this.#remainingMs(now) };
      this.replaceWith(now, rest, this.answer);
    }
  }

  /** A get stores the expiry of its key, which must be durable before the key is reported absent. */
  #replyAfterReads(now: Millis, expired: readonly Key[], page: ResultOf<"page">): void {
    let remaining = expired.length;
    if (remaining === 0) this.reply(page);
    const deadlineMs = this.#remainingMs(now);
    for (const key of expired) {
      const get = { kind: "get", key, r: undefined, strict: false, trace: false } as const;
      const onResult = (result: Result): void => {
        if (result.kind === "failed") this.reply(result);
        else if (--remaining === 0) this.reply(page);
      };
      this.deps.table.read(now, { ...get, deadlineMs }, onResult, this.command);
    }
  }

  #remainingMs(now: Millis): Millis {
    return Math.max(deadlineMsMin, Math.floor(this.startedAt + this.command.deadlineMs - now));
  }
}
