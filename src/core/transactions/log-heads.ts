/**
 * Decides whether a group may append after the number in each locked head (updates/append.ts). It may if the
 * head has a log ID and the next entries are free. Otherwise the log needs a search for its highest entry.
 *
 * | The search has found      | The attempt                                                       |
 * |---------------------------|-------------------------------------------------------------------|
 * | no entry above the head   | appends, and stores a new ID if the head has none                 |
 * | an entry above the head   | commits that number as the head; the members use a later group    |
 * | entries, but no head      | fails the appends                                                 |
 *
 * A head is raised in a commit of its own, because a transaction function computes the number of its entry
 * from the head that it has read. The head's new version makes that function run again.
 */

import type { LogId } from "../../model/base/ids.ts";
import { type Key, toMapKey } from "../../model/base/key.ts";
import type { Random } from "../../model/base/random.ts";
import { isAppend, lastNumberOf, missingHead, nonceAfter } from "../../model/updates/append.ts";
import { encodeDecimal } from "../../model/updates/counter.ts";
import type { LockedKey } from "../../model/updates/transaction-step.ts";
import type { Attempt } from "./attempt.ts";
import type { SearchResult, Transaction } from "./transaction.ts";

export interface SearchRequest {
  readonly head: Key;
  readonly revision: string;
  /** The number in the head, or 0 if the head is absent. */
  readonly last: number;
  readonly isAbsent: boolean;
}

/**
 * A leader can forget the revision of an absent key (consistent/absent-revisions.ts), as when a batch
 * creates hundreds of logs. So the result of this many searches holds for as long as the head is absent.
 */
const absentSearchesMax = 2;

/**
 * Applies the members' search results to the attempt. Returns the members that must leave the group, each
 * with the searches that it needs, which may be none. Call before and after the entries are locked.
 */
export function checkHeads(
  attempt: Attempt,
  members: ReadonlySet<Transaction>,
  random: Random,
): Map<Transaction, SearchRequest[]> | undefined {
  for (const { searchResults } of members)
    searchResults?.forEach((result, name) => void applyResult(attempt, name, result, random));
  const taken = attempt.headsOfTakenEntries();
  let deferred: Map<Transaction, SearchRequest[]> | undefined;
  for (const member of members) {
    const usesRaisedHead = attempt.raisedHeads?.keys().some((name) => member.keys.has(name));
    let requests: SearchRequest[] | undefined = usesRaisedHead ? [] : undefined;
    if (member.appendCount > 0)
      for (const operation of member.command.operations) {
        if (!isAppend(operation)) continue;
        const name = toMapKey(operation.key);
        const { state, revision } = attempt.locked.get(name)!;
        if (state.logId !== undefined && !taken?.has(name)) continue;
        const last = lastNumberOf(state.values);
        // The evaluation fails the append to a missing head, and to one that is no number.
        if (state === missingHead || typeof last !== "number") continue;
        if (attempt.raisedHeads?.has(name)) continue;
        requests ??= [];
        requests.push({ head: operation.key, revision, last, isAbsent: state.values.length === 0 });
      }
    if (requests !== undefined) deferred = (deferred ?? new Map()).set(member, requests);
  }
  return deferred;
}

function applyResult(attempt: Attempt, name: string, result: SearchResult, random: Random): void {
  const key = attempt.locked.get(name)!;
  const { state } = key;
  const { highest } = result;
  if (!holds(result, key) || state === missingHead || attempt.raisedHeads?.has(name)) return;
  const newNonce = (): number =>
    state.values.length === 0 ? random.below(2 ** 32) : nonceAfter(key.revision);
  const idAfter = (last: number): LogId => state.logId ?? { nonce: newNonce(), first: last + 1 };
  if (highest === undefined) {
    const last = lastNumberOf(state.values);
    if (typeof last === "number")
      attempt.locked.set(name, { ...key, state: { ...state, logId: idAfter(last) } });
  } else if (state.values.length === 0) attempt.locked.set(name, { ...key, state: missingHead });
  else {
    const { expiresAt } = state;
    attempt.raisedHeads ??= new Map();
    attempt.raisedHeads.set(name, {
      values: [encodeDecimal(highest)],
      expiresAt,
      logId: idAfter(highest),
    });
  }
}

/** Every append changes the head's revision, so none has committed since the search began. */
function holds({ revision, absentCount }: SearchResult, key: LockedKey): boolean {
  const isAbsent = key.state.values.length === 0;
  return revision === key.revision || (isAbsent && absentCount >= absentSearchesMax);
}
