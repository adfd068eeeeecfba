/**
 * Reads a page of a key range from the store of a sole member, which saves the quorum checks of each
 * partition. A failure, a locked entry or a new ring selects the ordinary path.
 */

import { failed } from "../base/failure.ts";
import type { Millis, Partition } from "../base/ids.ts";
import { deadlineMsMin, scanPageBytesTarget } from "../base/limits.ts";
import type { StoreOutcome } from "../events.ts";
import { timeoutCheckIntervalMs } from "../requests/pending-request.ts";
import type { RingView } from "../ring/ring.ts";
import { clampLimit } from "./page-replica.ts";
import { PendingRange } from "./range.ts";

export class PendingSoleRange extends PendingRange {
  /** Nothing was sent to this node as a replica. */
  override receive(): void {}

  override start(now: Millis): Millis {
    const ring = this.deps.ring();
    const partitions = ring.heldPartitions();
    const query = this.queryFor(clampLimit(this.command.limit));
    this.startedAt = now;
    this.deps.effects.store(
      { kind: "range", query, partitions, bytes: scanPageBytesTarget },
      (outcome, later) => this.#onPage(later, ring, outcome),
    );
    return this.onTimer(now);
  }

  override onTimer(now: Millis): Millis {
    const { deadlineMs } = this.command;
    if (this.deps.loop.hasExpired(now, this.startedAt + deadlineMs))
      this.reply(failed("READ_TIMEOUT", `the disk returned no page within ${deadlineMs} ms`));
    return Math.min(now + timeoutCheckIntervalMs, this.startedAt + deadlineMs);
  }

  #onPage(now: Millis, ring: RingView, outcome: StoreOutcome): void {
    if (this.isDone) return;
    const { deps, command, answer } = this;
    const isComplete = (one: Partition): boolean => deps.replicaState.of(one) !== "rebuilding";
    const isValid = ring === deps.ring() && ring.heldPartitions().every(isComplete);
    const page = isValid && outcome.kind === "entries" && this.mergeReplies(now, [outcome]);
    if (page && page.unconfirmedAt.length === 0) {
      this.reply({ kind: "page", entries: page.entries, next: page.next });
      return;
    }
    const remainingMs = Math.floor(this.startedAt + command.deadlineMs - now);
    const rest = { ...command, deadlineMs: Math.max(deadlineMsMin, remainingMs) };
    this.markAnswered();
    this.end();
    deps.table.start(now, (id) => new PendingRange(deps, id, rest, answer));
  }
}
