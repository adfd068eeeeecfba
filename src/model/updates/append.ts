/**
 * A log is ordinary keys of a consistent bucket. Its head is a counter under the log's name. An append
 * adds 1 to the head, and stores its value in the entry of that number, in one transaction.
 *
 * Example: the key `outbox` holds 41. An append stores 42 there, and its value in the key
 * `outbox/0000000000000042`. The coordinator learns that key only once it has locked the head.
 *
 * Any command can change or delete the head, so only a head that an append wrote is trusted. An append
 * stores a log ID with the head, and every other write but `expire` drops that ID. If the head has no ID,
 * or the next entry's key is taken, the coordinator first searches for the highest entry
 * (core/transactions/entry-searches.ts).
 */

import { type Failed, failed } from "../base/failure.ts";
import type { Millis } from "../base/ids.ts";
import { type Key, keyOf, toMapKey } from "../base/key.ts";
import { intersect, type KeyRange, keyRangeOf, rangeAfter } from "../base/key-range.ts";
import { entrySuffixBytes, keyBytesMax } from "../base/limits.ts";
import { md5First64 } from "../base/md5.ts";
import { encodeDecimal, numberOf, parseDecimal } from "./counter.ts";
import { applyUpdate, type KeyState, type Update, type UpdateContext } from "./update.ts";

/** An operation on a log's head. The expiry is that of the entry, as in a `set`. */
export interface Append {
  readonly kind: "append";
  readonly value: Uint8Array;
  readonly ttlMs: number | undefined;
  readonly expiresAt: Millis | undefined;
}

/** The part of a `KeyOperation` (atomic.ts) that decides which entries a transaction writes. */
interface Operation {
  readonly key: Key;
  readonly update: Update | Append | undefined;
}

/** The entry that an append would write. */
export interface NextEntry {
  /** The result of `toMapKey` for the entry. */
  readonly name: string;
  readonly head: Key;
  readonly number: number;
}

/** The new states of the head and of the entry. */
export interface Appended {
  readonly kind: "appended";
  readonly head: KeyState;
  readonly entry: KeyState;
  readonly entryName: string;
  readonly number: number;
}

type StateOf = (name: string) => KeyState | undefined;

const numberDigits = entrySuffixBytes - 1;
export const logNameBytesMax = keyBytesMax - entrySuffixBytes;

/** The highest number whose 16 digits start with 0. */
export const paddedNumberMax = 10 ** (numberDigits - 1) - 1;

/** The state of an absent head, once a search has found entries of its log. It is compared by identity. */
export const missingHead: KeyState = { values: [], expiresAt: 0 };

/** The text that follows the log's name in the key of an entry. */
export function entrySuffixOf(number: number): string {
  return `/${String(number).padStart(numberDigits, "0")}`;
}

export function entryKeyOf(head: Key, number: number): Key {
  const suffix = entrySuffixOf(number);
  const bytes = new Uint8Array(head.bytes.length + entrySuffixBytes);
  bytes.set(head.bytes);
  for (let i = 0; i < entrySuffixBytes; i++) bytes[head.bytes.length + i] = suffix.charCodeAt(i);
  return keyOf(head.bucket, bytes);
}

/**
 * The range in which to search for entries above the number `last`. It has only numbers that start with 0,
 * unless the log has passed them, because other keys with 16 digits, such as timestamps, are no entries.
 */
export function entriesAbove(head: Key, last: number): KeyRange {
  const end = last < paddedNumberMax ? paddedNumberMax : Number.MAX_SAFE_INTEGER;
  return entriesBetween(head, last, end);
}

/** The range of the entries with numbers above `after` and at most `upTo`. */
export function entriesBetween(head: Key, after: number, upTo: number): KeyRange {
  return keyRangeOf({ gte: entryKeyOf(head, after + 1).bytes, lte: entryKeyOf(head, upTo).bytes });
}

/** `key` must be between two entries of the log. Returns undefined if it is not an entry itself. */
export function entryNumberOf({ bytes: { length } }: Key, { bytes }: Key): number | undefined {
  const isEntry = bytes.length === length + entrySuffixBytes;
  return isEntry ? parseDecimal(bytes.subarray(length + 1)) : undefined;
}

/**
 * Returns the part of a range of entries that a scan still needs after it has passed `key`. It omits the other
 * keys up to the next possible entry. After `outbox/01HX5`, for example, a reverse scan continues at
 * `outbox/0199999999999999`, and so skips all keys with a ULID.
 */
export function entriesAfterKey(head: Key, range: KeyRange, key: Key, reverse: boolean): KeyRange {
  const rest = rangeAfter(range, key.bytes, reverse);
  const number = highestNumberUpTo(head, key);
  const entries = reverse
    ? entriesBetween(head, 0, number)
    : entriesBetween(head, number, Number.MAX_SAFE_INTEGER);
  return intersect(rest, entries);
}

/** Returns the highest number whose entry does not sort after `key`, which must be between two entries. */
function highestNumberUpTo(head: Key, { bytes }: Key): number {
  const start = head.bytes.length + 1;
  const text = String.fromCharCode(...bytes.subarray(start, start + numberDigits));
  const digits = /^\d*/.exec(text)![0];
  if (digits.length === numberDigits || text.charAt(digits.length) > "9")
    return Number(digits.padEnd(numberDigits, "9"));
  return Number(digits.padEnd(numberDigits, "0")) - 1;
}

/**
 * Returns the nonce of the log ID that an append gives to an existing head without one. It depends on that
 * head's version, so a reader that has seen the version can tell that no other write came before the append.
 */
export function nonceAfter(version: string): number {
  return md5First64(new Uint8Array(0), new TextEncoder().encode(version)).low >>> 0;
}

export function isAppend({ update }: Operation): boolean {
  return update?.kind === "append";
}

export function appendCountOf(operations: readonly Operation[]): number {
  let count = 0;
  for (const operation of operations) if (isAppend(operation)) count += 1;
  return count;
}

export function checkLogName({ length }: Uint8Array): Failed | undefined {
  if (length <= logNameBytesMax) return undefined;
  const problem = `the log's name is ${length} bytes, over the limit of ${logNameBytesMax}`;
  return failed("KEY_TOO_LARGE", `${problem}; use a shorter name`);
}

/**
 * Returns the index at which the operations have both appended to a log and otherwise written its head.
 * The keys of the entries would then be unknown before the evaluation.
 */
export function findHeadWrite(operations: readonly Operation[]): number | undefined {
  if (operations.length < 2 || !operations.some(isAppend)) return undefined;
  const isLog = new Map<string, boolean>();
  for (const [index, operation] of operations.entries()) {
    if (operation.update === undefined) continue;
    const name = toMapKey(operation.key);
    if (isLog.get(name) === !isAppend(operation)) return index;
    isLog.set(name, isAppend(operation));
  }
  return undefined;
}

export function headWriteFailure(): Failed {
  const problem = "a transaction cannot both append to a log and write its head";
  return failed("INVALID_ARGUMENT", `${problem}; use two transactions`);
}

/** Returns the number of a log's last entry, given the values of its head. */
export function lastNumberOf(values: readonly Uint8Array[]): number | Failed {
  const number = numberOf(values);
  if (number !== undefined && number >= 0 && number < Number.MAX_SAFE_INTEGER) return number;
  const problem = "the key with the log's name holds a value that is not an entry's number";
  const remedy =
    "use another name for the log, or set that key to 0, which keeps the log's entries";
  return failed("WRONG_TYPE", `${problem}; ${remedy}`);
}

/**
 * Returns the entries that the appends write if all of them succeed, in order. `lastNumbers` holds the
 * highest number so far of each log, so that several calls can continue one sequence.
 */
export function nextEntriesOf(
  operations: readonly Operation[],
  stateOf: StateOf,
  lastNumbers = new Map<string, number>(),
): NextEntry[] {
  const entries: NextEntry[] = [];
  for (const { key: head } of operations.filter(isAppend)) {
    const headName = toMapKey(head);
    const last = lastNumbers.get(headName) ?? lastNumberOf(stateOf(headName)!.values);
    if (typeof last !== "number" || last === Number.MAX_SAFE_INTEGER) continue;
    lastNumbers.set(headName, last + 1);
    entries.push({ name: headName + entrySuffixOf(last + 1), head, number: last + 1 });
  }
  return entries;
}

/** `stateOf` returns undefined for a key that is not locked. */
export function applyAppend(
  headName: string,
  { value, ttlMs, expiresAt }: Append,
  stateOf: StateOf,
  context: UpdateContext,
): Appended | Failed {
  const before = stateOf(headName)!;
  if (before === missingHead) {
    const problem =
      "the log has entries, but its head, the key with the log's name, was deleted or has expired";
    const remedy =
      'use deleteLog or "kvctl log delete" to delete the entries too, or set the head to 0 to keep them';
    return failed("PRECONDITION_FAILED", `${problem}; ${remedy}`);
  }
  const last = lastNumberOf(before.values);
  if (typeof last !== "number") return last;
  const number = last + 1;
  const entryName = headName + entrySuffixOf(number);
  const state = stateOf(entryName);
  // An earlier append of the transaction has written this head, as an entry of another log.
  if (state === undefined) return headWriteFailure();
  if (state.values.length > 0) {
    const problem = `the log's head is at ${last}, but entry ${number} exists`;
    // In a cluster with log IDs, the coordinator has already raised the head past every stored entry.
    const remedy =
      before.logId === undefined
        ? "set the key with the log's name to the number of the last entry"
        : "the same transaction writes that entry's key; remove that write, or use two transactions";
    return failed("PRECONDITION_FAILED", `${problem}; ${remedy}`);
  }
  const update = { kind: "set", value, ttlMs, expiresAt, condition: undefined } as const;
  const entry = applyUpdate(state, update, context);
  if (entry.kind === "failed") return entry;
  // If the head expired, the numbers would start again.
  const head = { values: [encodeDecimal(number)], expiresAt: 0, logId: before.logId };
  return { kind: "appended", head, entry: entry.state, entryName, number };
}
