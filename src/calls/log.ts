/**
 * Reads a log (model/updates/append.ts), for the client and for HTTP. A reader gets the head, and then scans
 * only up to its number. Each of those entries was locked before its commit, and a scan waits for locks, so
 * it misses none. Beyond the head, a scan could show entry n + 1 without entry n.
 *
 * A head without a log ID may have been lowered, so the reader first searches for the highest entry, and reads
 * up to that one. A log can also be deleted and written again between two pages. So the reader gets the head
 * again before it yields a later page, and fails if the ID has changed. It compares a head without an ID by its
 * version.
 */

import { sleep } from "../../native-free-engine/base/real-timers.ts";
import { describeValue } from "../../native-free-engine/base/text.ts";
import { ClusterError, invalidArgument, isClusterError, throwIfFailed } from "../errors.ts";
import { backoffMs, withJitter } from "../model/base/backoff.ts";
import type { LogId } from "../model/base/ids.ts";
import type { Key } from "../model/base/key.ts";
import type { KeyRange } from "../model/base/key-range.ts";
import { notConsistent } from "../model/ring/buckets.ts";
import {
  checkLogName,
  entriesAbove,
  entriesAfterKey,
  entriesBetween,
  entryNumberOf,
  lastNumberOf,
  nonceAfter,
} from "../model/updates/append.ts";
import type { PageEntry, ResultOf } from "../protocol/commands.ts";
import { permanentCodes } from "../watch/watch-feed.ts";
import { checkedKey } from "./arguments.ts";

/** The entries with numbers above `after` and below `before`. */
export interface LogRange {
  readonly after: number;
  readonly before: number;
  readonly reverse: boolean;
  readonly limit: number;
  /** With `error`, the read fails at the first number of the range that has no entry. Default: `skip`. */
  readonly onGap?: OnGap | undefined;
}

export type OnGap = "skip" | "error";

export interface LogEntry {
  readonly number: number;
  readonly entry: PageEntry;
}

/** Yields the pages of a consistent scan, with at most `limit` keys in all. */
export type ScanRange = (
  range: KeyRange,
  reverse: boolean,
  limit: number,
) => AsyncIterable<{ readonly entries: readonly PageEntry[] }>;

type StoredHead = Pick<ResultOf<"found">, "values" | "version" | "logId">;

/** How an interface reads one log. */
export interface LogSource {
  readonly head: Key;
  /** False until the cluster stores log IDs. Until then, appends continue from any head. */
  hasLogIds(): boolean;
  getHead(): Promise<StoredHead>;
  readonly scan: ScanRange;
}

/** A log as a reader has seen it. */
export interface LogState {
  readonly id: LogId | undefined;
  /** The number after which the next append continues. */
  readonly last: number;
  /**
   * The version of a head without an ID. Undefined if the log is empty, or if the reader began before the
   * cluster stored log IDs, because appends then change the version and store no ID.
   */
  readonly version?: string | undefined;
}

const emptyLog: LogState = { id: undefined, last: 0 };

/** The errors that end a follower, besides those that end a watch. */
const finalCodes: ReadonlySet<string> = new Set([
  "ABORTED",
  "CLOSED",
  "CORRUPTION",
  "RANGE_INVALID",
  "WRONG_TYPE",
]);
const retryMsMin = 50;
const retryMsMax = 1_000;

interface Follower {
  hasLeft(): boolean;
  /** Called for each error after which the follower reads again. */
  onOutage?(error: ClusterError): void;
}

/** Yields what `read` yields. After a temporary error, calls `read` again, which must resume at its position. */
export async function* throughOutages<T>(
  read: () => AsyncIterable<T> | Iterable<Promise<T>>,
  follower: Follower,
): AsyncGenerator<T> {
  for (let failures = 0; !follower.hasLeft(); failures++) {
    try {
      return yield* read();
    } catch (error) {
      const isFinal =
        !isClusterError(error) || permanentCodes.has(error.code) || finalCodes.has(error.code);
      if (isFinal) throw error;
      follower.onOutage?.(error);
    }
    await sleep(withJitter(backoffMs(failures, retryMsMin, retryMsMax), Math.random()));
  }
}

export function checkedLogHead(bucket: string, name: string | Uint8Array): Key {
  const head = checkedKey(bucket, name);
  throwIfFailed(checkLogName(head.bytes));
  return head;
}

export function checkedEntryNumber(
  name: string,
  input: number | undefined,
  fallback: number,
): number {
  if (input === undefined || input === fallback) return fallback;
  if (Number.isSafeInteger(input) && input >= 0) return input;
  const problem = `${name} must be the number of an entry, or 0, got ${describeValue(input)}`;
  const remedy = typeof input === "string" ? "; convert it with Number()" : "";
  throw new ClusterError("RANGE_INVALID", problem + remedy);
}

export function checkedOnGap(input: unknown): OnGap {
  if (input === undefined) return "skip";
  if (input === "skip" || input === "error") return input;
  throw invalidArgument(`onGap must be "skip" or "error", got ${describeValue(input)}`);
}

export function ordinaryLogError(bucket: string): ClusterError {
  return invalidArgument(notConsistent(bucket).message);
}

/**
 * Throws if the reader has passed the log's last entry, or if the log is no longer the one that the reader has
 * `seen` in an earlier call.
 */
export async function readLogState(
  source: LogSource,
  after: number,
  seen: LogState | undefined,
): Promise<LogState> {
  // A follower that has read no entry can continue in any log, such as the one that an import is writing.
  const expected = seen?.version !== undefined && after === 0 ? emptyLog : seen;
  const state = await findLastEntry(source, await getHeadOf(source, expected), expected);
  if (state.last >= after) return state;
  const problem = `the reader is after entry ${after}, but the log's head is at ${state.last}`;
  const cause = "the log was deleted or restored, or the position is of another log";
  throw new ClusterError(
    "RANGE_INVALID",
    `${problem}: ${cause}; read it again from a lower number`,
  );
}

export function checkedLastNumber(headValues: readonly Uint8Array[]): number {
  const last = lastNumberOf(headValues);
  if (typeof last === "number") return last;
  throw new ClusterError("WRONG_TYPE", last.message);
}

async function findLastEntry(
  source: LogSource,
  head: StoredHead,
  seen: LogState | undefined,
): Promise<LogState> {
  const { values, logId: id } = head;
  const last = checkedLastNumber(values);
  if (id !== undefined || values.length === 0 || !source.hasLogIds()) return { id, last };
  const beganWithoutIds = seen !== undefined && seen.last > 0 && seen.version === undefined;
  const version = beganWithoutIds ? undefined : head.version;
  for await (const [highest] of scanEntries(source, entriesAbove(source.head, last), true, 1)) {
    // The entry may be that of a concurrent append, which has also stored an ID.
    const later = await getHeadOf(source, seen);
    if (later.version === head.version) return { id, last: highest!.number, version };
    return findLastEntry(source, later, seen);
  }
  return last === 0 ? emptyLog : { id, last, version };
}

export function isSameLogId(a: LogId | undefined, b: LogId | undefined): boolean {
  return a?.nonce === b?.nonce && a?.first === b?.first;
}

/** Throws unless the head is of the log that the reader has `seen`. */
async function getHeadOf(source: LogSource, seen: LogState | undefined): Promise<StoredHead> {
  if (seen === undefined) return source.getHead();
  const head = await source.getHead().catch((error: unknown) => {
    // The bucket was consistent at the earlier read, so these errors mean that it was dropped.
    const isDropped =
      isClusterError(error, "INVALID_ARGUMENT") || isClusterError(error, "BUCKET_UNKNOWN");
    throw isDropped ? changedLogError() : error;
  });
  if (isHeadOf(seen, head)) return head;
  throw changedLogError();
}

function isHeadOf(seen: LogState, { logId, version }: StoredHead): boolean {
  if (seen.id !== undefined) return isSameLogId(seen.id, logId);
  if (logId === undefined) return seen.version === undefined || seen.version === version;
  // An append has stored an ID. The log is another one if the head was written before that append, or if
  // the append has used a number again.
  const followsSeenHead = seen.version === undefined || logId.nonce === nonceAfter(seen.version);
  return followsSeenHead && logId.first > seen.last;
}

function changedLogError(): ClusterError {
  const problem = "the log was deleted or restored during the read, or its head was overwritten";
  const remedy =
    "read it again from the start, or after the same number if only its head has changed";
  return new ClusterError("RANGE_INVALID", `${problem}; ${remedy}`);
}

/**
 * Yields the existing entries of the range, up to the last one of `state`. `isResumed` means that the reader has
 * read the log before, so that the first page too must be of the same log.
 */
export async function* logPages(
  source: LogSource,
  { after, before, reverse, limit, onGap }: LogRange,
  state: LogState,
  isResumed: boolean,
): AsyncGenerator<LogEntry[]> {
  const end = Math.min(state.last, before - 1);
  if (end <= after) return;
  const range = entriesBetween(source.head, after, end);
  const step = reverse ? -1 : 1;
  let [next, count] = [reverse ? end : after + 1, 0];
  for await (const page of scanEntries(source, range, reverse, limit)) {
    if (isResumed || count > 0) await getHeadOf(source, state);
    const gapAt =
      onGap === "error" ? page.findIndex(({ number }, i) => number !== next + i * step) : -1;
    if (gapAt !== 0) yield gapAt < 0 ? page : page.slice(0, gapAt);
    if (gapAt >= 0) throw gapError(next + gapAt * step);
    next += page.length * step;
    count += page.length;
  }
  if (count >= Math.min(limit, end - after)) return;
  // The remaining entries may be missing because the log was deleted.
  if (isResumed || count > 0) await getHeadOf(source, state);
  if (onGap === "error") throw gapError(next);
}

const gapErrors = new WeakSet<ClusterError>();

/** Whether a read with `onGap: "error"` has failed at a missing number, and not because the log has changed. */
export function isGapError(error: unknown): boolean {
  return isClusterError(error) && gapErrors.has(error);
}

function gapError(number: number): ClusterError {
  const problem = `entry ${number} of the log is missing`;
  const cause = "it was trimmed or deleted, has expired, or its number was skipped";
  const remedy = 'read without onGap: "error" to continue with the entries that exist';
  const error = new ClusterError("RANGE_INVALID", `${problem}: ${cause}; ${remedy}`);
  gapErrors.add(error);
  return error;
}

/** Yields at most `limit` entries in all, and no empty page. */
export async function* scanEntries(
  { head, scan }: Pick<LogSource, "head" | "scan">,
  keys: KeyRange,
  reverse: boolean,
  limit: number,
): AsyncGenerator<LogEntry[]> {
  let range = keys;
  // Other keys in the range, such as `outbox/0000000000000042/likes`, use up a scan's limit.
  for (let remaining = limit, scanLimit = limit; remaining > 0; scanLimit *= 2) {
    let scannedCount = 0;
    for await (const { entries } of scan(range, reverse, scanLimit)) {
      if (entries.length === 0) continue;
      scannedCount += entries.length;
      range = entriesAfterKey(head, range, entries.at(-1)!.key, reverse);
      const found = logEntriesIn(head, entries).slice(0, remaining);
      remaining -= found.length;
      if (found.length > 0) yield found;
      if (remaining === 0) return;
    }
    if (scannedCount < scanLimit) return;
  }
}

function logEntriesIn(head: Key, entries: readonly PageEntry[]): LogEntry[] {
  const found: LogEntry[] = [];
  for (const entry of entries) {
    const number = entryNumberOf(head, entry.key);
    if (number !== undefined) found.push({ number, entry });
  }
  return found;
}

/**
 * Returns the number after which a follower continues, once it has read to the end of the log. `after` is that of
 * the last entry that it has read. If the head has no ID, a restore may still be writing the later entries.
 */
export function positionAtEnd({ id, last }: LogState, after: number): number {
  return id === undefined ? after : last;
}
