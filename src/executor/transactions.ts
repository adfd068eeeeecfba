/**
 * Runs a transaction in one step: it reads the keys, evaluates the operations as a cluster's coordinator
 * does (core/transactions/group-evaluation.ts), and stores the changed records in one atomic write.
 */

import { LockableKey } from "../core/consistent/lock-steps.ts";
import type { LateCheck } from "../core/requests/late-writes.ts";
import { Attempt } from "../core/transactions/attempt.ts";
import { type Evaluate, GroupEvaluation } from "../core/transactions/group-evaluation.ts";
import { checkHeads, type SearchRequest } from "../core/transactions/log-heads.ts";
import { keysHeldFailure, type Transaction } from "../core/transactions/transaction.ts";
import type { Failed } from "../model/base/failure.ts";
import type { Random } from "../model/base/random.ts";
import type { KeyChange } from "../model/updates/transaction-step.ts";
import type { Entry } from "../model/versions/versions.ts";
import { isReadOnly, type Result } from "../protocol/commands.ts";
import type { KeyAccess } from "./key-access.ts";

export interface TransactionDeps {
  readonly random: Random;
  /** Whether the ring's protocol stores log IDs. */
  readonly hasLogIds: boolean;
  /** Must call back synchronously, or throw `MustWait`. */
  readonly evaluate: Evaluate;
  /** Undefined for a call in this thread, which cannot be late. */
  readonly lateCheck: LateCheck | undefined;
}

export type TransactionOutcome =
  | { readonly kind: "ended"; readonly result: Result; readonly hasWritten: boolean }
  /** The transaction must run again with the results of these searches (core/transactions/log-heads.ts). */
  | { readonly kind: "search"; readonly requests: readonly SearchRequest[] };

/** No lock is stored, so no attempt needs an ID of its own. */
const attemptId = { at: 0, nonce: 0, retried: false };

export function runTransaction(
  access: KeyAccess,
  member: Transaction,
  deps: TransactionDeps,
): TransactionOutcome {
  const members = [member];
  const attempt = new Attempt(attemptId, access.now, members);
  const keys = new TransactionKeys(access, attempt, member);
  if (member.appendCount > 0) {
    const findSearches = (): readonly SearchRequest[] | undefined =>
      deps.hasLogIds ? checkHeads(attempt, new Set(members), deps.random)?.get(member) : undefined;
    let requests = findSearches();
    if (requests === undefined) {
      attempt.addEntries(members);
      keys.readNew();
      requests = findSearches();
    }
    const { raisedHeads } = attempt;
    if (raisedHeads !== undefined) {
      keys.write((name) => ({ written: raisedHeads.get(name) }));
      return runTransaction(access, member, deps);
    }
    if (requests !== undefined) return { kind: "search", requests };
  }
  let refusal: Failed | undefined;
  const evaluation = new GroupEvaluation(
    {
      evaluate: deps.evaluate,
      now: () => access.now,
      bucketTtlMs: access.bucketTtlMs,
      hasLogIds: deps.hasLogIds,
      raisedHeads: undefined,
      lateCheck: deps.lateCheck,
      lockingMs: 0,
      checkTimeToCommit: () => undefined,
      exclude: (_, failure) => {
        refusal = failure ?? keysHeldFailure(member);
      },
    },
    attempt.locked,
    members,
  );
  evaluation.run(() => {});
  const hasWritten = refusal === undefined && evaluation.hasWritten(member);
  const { writeId, idempotency } = member.command;
  const receipts = hasWritten && writeId ? evaluation.receiptsOf(members) : undefined;
  const responses = hasWritten && idempotency ? evaluation.responses() : undefined;
  keys.write((name) => ({
    written: evaluation.written.get(name),
    receipts: receipts?.get(name),
    response: responses?.get(name),
  }));
  return { kind: "ended", result: refusal ?? evaluation.resultOf(member), hasWritten };
}

/** The records of an attempt's keys. */
class TransactionKeys {
  readonly #access: KeyAccess;
  readonly #attempt: Attempt;
  readonly #member: Transaction;
  readonly #records: LockableKey[] = [];

  constructor(access: KeyAccess, attempt: Attempt, member: Transaction) {
    this.#access = access;
    this.#attempt = attempt;
    this.#member = member;
    this.readNew();
  }

  /** Reads the keys that the attempt has gained since the last call. */
  readNew(): void {
    const [access, attempt, records] = [this.#access, this.#attempt, this.#records];
    const { command, partCount } = this.#member;
    const onlyReads = isReadOnly(command);
    if (records.length === 0 && attempt.keys.length > 1) access.prefetch(attempt.keys);
    for (let index = records.length; index < attempt.keys.length; index++) {
      const record = new LockableKey(
        access.read(attempt.keys[index]!, onlyReads),
        undefined,
        access,
      );
      records.push(record);
      attempt.addLocked(index, record.reserve(partCount, false));
    }
  }

  /** Also writes the expiry of each value that has expired. */
  write(changeOf: (name: string) => KeyChange): void {
    const { keys, names } = this.#attempt;
    const entries: Entry[] = [];
    for (let index = 0; index < this.#records.length; index++) {
      const versions = this.#records[index]!.commit(changeOf(names[index]!));
      if (versions !== undefined) entries.push({ key: keys[index]!, versions });
    }
    this.#access.writeAll(entries);
  }
}
