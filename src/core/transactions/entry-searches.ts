/**
 * Finds the highest entry of a log with a reverse scan, for the transactions that append to it (log-heads.ts).
 * A scan waits for locks, so those transactions hold none meanwhile. Those that leave a group together
 * share one search.
 */

import type { Failed } from "../../model/base/failure.ts";
import type { Millis } from "../../model/base/ids.ts";
import { toMapKey } from "../../model/base/key.ts";
import type { KeyRange } from "../../model/base/key-range.ts";
import { deadlineMsMin, pageKeysMax } from "../../model/base/limits.ts";
import { peerTimeoutMs, stepRetryMs } from "../../model/base/timeouts.ts";
import { entriesAbove, entriesAfterKey, entryNumberOf } from "../../model/updates/append.ts";
import type { CommandOf, ResultOf } from "../../protocol/commands.ts";
import type { WaitSample } from "../requests/waits.ts";
import type { SearchRequest } from "./log-heads.ts";
import { mayTryAgain, notApplied, stepFailure } from "./step-failures.ts";
import type { Transaction } from "./transaction.ts";

interface EntrySearchesDeps {
  now(): Millis;
  /** Never calls `done` synchronously. */
  list(command: CommandOf<"range">, done: (result: ResultOf<"page"> | Failed) => void): void;
  requeue(member: Transaction): void;
}

interface Search extends SearchRequest {
  /** The start time, and the head's revision and name. */
  readonly id: string;
  readonly startedAt: Millis;
  readonly members: Set<Transaction>;
  /** The keys that are still to be listed. */
  range: KeyRange;
  limit: number;
  /** The failure of the latest page. */
  failure: Failed | undefined;
  /** Infinity while a page is being read. */
  retryAt: Millis;
}

export class EntrySearches {
  readonly #deps: EntrySearchesDeps;
  readonly #searches = new Map<string, Search>();
  /** The running searches of each transaction. */
  readonly #waiting = new Map<Transaction, Set<Search>>();

  constructor(deps: EntrySearchesDeps) {
    this.#deps = deps;
  }

  get isDrained(): boolean {
    return this.#waiting.size === 0;
  }

  add(member: Transaction, requests: readonly SearchRequest[]): void {
    const searches = new Set<Search>();
    this.#waiting.set(member, searches);
    for (const request of requests) {
      // An older search could miss a write of an entry that was acknowledged before this transaction began.
      const id = `${this.#deps.now()} ${request.revision} ${toMapKey(request.head)}`;
      const isNew = !this.#searches.has(id);
      const search = this.#searches.getOrInsertComputed(id, () => ({
        ...request,
        id,
        startedAt: this.#deps.now(),
        members: new Set(),
        range: entriesAbove(request.head, request.last),
        limit: 1,
        failure: undefined,
        retryAt: Infinity,
      }));
      searches.add(search);
      search.members.add(member);
      if (isNew) this.#readPage(search);
    }
  }

  tick(now: Millis): void {
    for (const search of this.#searches.values()) {
      const { members, head, failure } = search;
      const isStalled = now - search.startedAt >= peerTimeoutMs;
      for (const member of members) {
        if (now >= member.lockDeadlineAt)
          this.#fail(member, failure ? notApplied(failure) : stepFailure("WRITE_TIMEOUT"));
        else if (isStalled) {
          const refusal = member.checkStalled([toMapKey(head)]);
          if (refusal !== undefined) this.#fail(member, refusal);
        }
      }
      if (now >= search.retryAt) this.#readPage(search);
    }
  }

  sampleWaits(sample: WaitSample): void {
    for (const { command } of this.#waiting.keys()) sample.set(command, sample.here("replica"));
  }

  #readPage(search: Search): void {
    const { head, range, limit, members } = search;
    if (members.size === 0) {
      this.#searches.delete(search.id);
      return;
    }
    search.retryAt = Infinity;
    const deadlineAt = members.values().reduce((at, one) => Math.max(at, one.lockDeadlineAt), 0);
    const deadlineMs = Math.max(deadlineMsMin, Math.floor(deadlineAt - this.#deps.now()));
    const query = { bucket: head.bucket, range, reverse: true, keysOnly: true, limit };
    this.#deps.list({ kind: "range", ...query, deadlineMs }, (result) => {
      if (result.kind === "failed") this.#onFailure(search, result);
      else this.#onPage(search, result);
    });
  }

  #onPage(search: Search, { entries, next }: ResultOf<"page">): void {
    search.failure = undefined;
    const numbers = entries.map(({ key }) => entryNumberOf(search.head, key));
    const highest = numbers.find((number) => number !== undefined);
    if (highest !== undefined || next === undefined) {
      this.#finish(search, highest);
      return;
    }
    // The range also has other keys, such as `outbox/0000000000000042/likes`.
    search.range = entriesAfterKey(search.head, search.range, next, true);
    search.limit = Math.min(8 * search.limit, pageKeysMax);
    this.#readPage(search);
  }

  #onFailure(search: Search, failure: Failed): void {
    search.failure = failure;
    search.retryAt = this.#deps.now() + stepRetryMs;
    if (failure.code === "READ_TIMEOUT" || mayTryAgain(failure)) return;
    for (const member of search.members)
      this.#fail(member, member.checkStalled([toMapKey(search.head)]) ?? notApplied(failure));
  }

  #finish(search: Search, highest: number | undefined): void {
    const { id, head, revision, isAbsent, members } = search;
    const name = toMapKey(head);
    this.#searches.delete(id);
    for (const member of members) {
      member.searchResults ??= new Map();
      const earlierCount = member.searchResults.get(name)?.absentCount ?? 0;
      const absentCount = isAbsent ? earlierCount + 1 : 0;
      member.searchResults.set(name, { revision, highest, absentCount });
      const searches = this.#waiting.get(member)!;
      searches.delete(search);
      if (searches.size > 0) continue;
      this.#waiting.delete(member);
      this.#deps.requeue(member);
    }
  }

  #fail(member: Transaction, failure: Failed): void {
    for (const { members } of this.#waiting.get(member)!) members.delete(member);
    this.#waiting.delete(member);
    member.answer(failure);
  }
}
