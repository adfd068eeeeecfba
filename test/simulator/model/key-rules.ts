/**
 * The rules of docs/guarantees.md for the calls of one key. They say which writes a read must
 * contain, and which it must not. A consistent key must also be linearizable.
 */
import { type Key, keyOf } from "../../../src/model/base/key.ts";
import { expiryRecords } from "../../../src/model/ring/features.ts";
import type { StoredValue } from "../checkers/overwrite-observer.ts";
import { checkGroupLinearizable, checkLinearizable } from "../consistent/linearizability.ts";
import type { Call } from "../consistent/model.ts";
import { type Condition, type Conditions, settleMs } from "./conditions.ts";
import {
  type CountCall,
  countIn,
  isReadThenWrite,
  isWrite,
  type KeyCall,
  type ModelBucket,
  type ModelKey,
  mayBeApplied,
  numberIn,
} from "./history.ts";
import { KeyLosses, type Loss } from "./lost-copies.ts";
import type { valueExemptions } from "./value-exemptions.ts";

export interface RuleContext {
  readonly conditions: Conditions;
  /** Empty unless the run may have destroyed every copy of an acknowledged write in the bucket. */
  readonly losses: readonly Loss[];
  /** False if GC may remove a tombstone before a delayed write arrives. */
  readonly keepsTombstones: boolean;
  /** Every value that a node has stored for an ordinary key. Unknown after a restore. */
  readonly storedValuesOf?: ((key: ModelKey) => readonly StoredValue[]) | undefined;
}

/** On a healthy cluster, a write has reached every owner in every data centre after this time. */
export const replicationMs = 1_000;
/** Expiry times are rounded, and a node reads its wall clock once per tick. */
const expiryToleranceMs = 5;
const hedgeDelayMsMin = 25;
/** A node orders a set by its ID if that is at most a minute old. The rest is for its retries. */
const orderedSkewMsMax = 50_000;
const never = Number.POSITIVE_INFINITY;

export function checkKey(bucket: ModelBucket, key: ModelKey, context: RuleContext): string[] {
  const violations = new KeyRules(bucket, key, context).check();
  if (violations.length === 0 && bucket.isConsistent && !hasLostOwner(bucket, key, context)) {
    const violation = checkLinearizable(toRegisterCalls(key), skewMsOf([key], context));
    if (violation !== undefined) violations.push(violation);
  }
  return violations.slice(0, 1);
}

/** The keys of a group are linearizable as one object. */
export function checkGroup(
  bucket: ModelBucket,
  keys: readonly ModelKey[],
  context: RuleContext,
): string | undefined {
  if (keys.some((key) => hasLostOwner(bucket, key, context))) return undefined;
  return checkGroupLinearizable(keys.map(toRegisterCalls), skewMsOf(keys, context), true);
}

/** A count includes each key that a listing must contain, and no key that a listing must omit. */
export function checkCount(
  bucket: ModelBucket,
  { listing, count, limit = Number.POSITIVE_INFINITY, keys, survivorsMax }: CountCall,
  context: RuleContext,
): string | undefined {
  const keysThatCannotBe = (isListed: boolean): ModelKey[] =>
    keys.filter((key) => new KeyRules(bucket, key, context).checkListed({ ...listing, isListed }));
  const [present, absent] = [keysThatCannotBe(false), keysThatCannotBe(true)];
  const min = Math.min(limit, present.length);
  const max = Math.min(limit, keys.length - absent.length + survivorsMax);
  if (count >= min && count <= max) return undefined;
  const namesOf = (some: readonly ModelKey[]): string => some.map(({ name }) => name).join(" ");
  const known = `present: ${namesOf(present)}; absent: ${namesOf(absent)}`;
  return `a count is ${count}, outside ${min} to ${max} (${known}): ${describeCall(listing)}`;
}

/** A clock that was corrected before a key's first call, also in a dropped bucket, cannot affect it. */
function skewMsOf(keys: readonly ModelKey[], { conditions }: RuleContext): number {
  const calls = keys.flatMap((key) => (key.firstAmount > 1 ? [{ start: 0 }] : key.calls));
  return 2 * conditions.clockErrorMsSince(calls);
}

function hasLostOwner(
  bucket: ModelBucket,
  key: ModelKey,
  { conditions, losses }: RuleContext,
): boolean {
  const hasLoss = new KeyLosses(conditions, losses, bucket, key.name).overlap();
  return conditions.exemptions.applies("lost-copies", hasLoss);
}

class KeyRules {
  readonly #bucket: ModelBucket;
  readonly #key: ModelKey;
  readonly #storedKey: Key;
  readonly #context: RuleContext;
  readonly #conditions: Conditions;
  readonly #writes: readonly KeyCall[];
  /** The writes that have an amount. */
  readonly #valueWrites: readonly KeyCall[];
  readonly #skewMs: number;
  readonly #losses: KeyLosses;

  constructor(bucket: ModelBucket, key: ModelKey, context: RuleContext) {
    this.#bucket = bucket;
    this.#key = key;
    this.#context = context;
    this.#conditions = context.conditions;
    this.#writes = key.calls.filter(mayBeApplied);
    this.#valueWrites = this.#writes.filter(({ amount }) => amount !== undefined);
    this.#losses = new KeyLosses(context.conditions, context.losses, bucket, key.name);
    this.#skewMs = skewMsOf([key], context);
    this.#storedKey = keyOf(bucket.name, Buffer.from(key.name));
  }

  check(): string[] {
    return this.#key.calls.flatMap((call) => {
      const problem =
        this.#checkRefusal(call) ??
        this.#checkTtls(call) ??
        (call.values ? this.#checkValues(call, call.values) : this.checkListed(call));
      return problem === undefined ? [] : [`${problem}: ${describeCall(call)}`];
    });
  }

  /** A put has no condition. Only the counts of an increment can refuse it. */
  #checkRefusal({ kind, outcome, end }: KeyCall): string | undefined {
    // The calls of the key in a dropped bucket of the same name are unknown.
    if (kind !== "put" || outcome !== "refused" || this.#key.firstAmount > 1) return undefined;
    const mayHaveCounts =
      this.#isCounter && this.#writes.some((one) => one.kind === "increment" && one.start <= end);
    return mayHaveCounts ? undefined : "a put was refused, although the key had no counts";
  }

  /** The values of an ordinary key have the TTL of the last `expire`, unless a write may have given another. */
  #checkTtls(read: KeyCall): string | undefined {
    const { haveTtls } = read;
    // The calls of the key in a dropped bucket of the same name are unknown.
    if (!haveTtls?.length || this.#bucket.isConsistent || this.#key.firstAmount > 1)
      return undefined;
    const begun = this.#writes.filter(({ start }) => start <= read.end);
    const expire = begun.findLast((one) => one.kind === "expire" && one.existed);
    if (expire === undefined || !this.#isBefore(expire, read)) return undefined;
    if (haveTtls.every((hasTtl) => hasTtl === expire.ttlMs! > 0)) return undefined;
    const wasRead = (one: KeyCall): boolean =>
      this.#latestEffectOf(one) < expire.start && this.#hasRead(expire, one);
    const mayGiveTtl = (one: KeyCall): boolean => one !== expire && !wasRead(one) && !keepsTtl(one);
    // A write that finds the key expired creates it again, with the bucket's TTL.
    const mayCreate = (one: KeyCall): boolean =>
      keepsTtl(one) &&
      !wasRead(one) &&
      (one.isDegraded ||
        begun.some((other) => this.#mayExpire(other, read) && !this.#isReplacedBy(other, expire)));
    if (begun.some((one) => mayGiveTtl(one) || mayCreate(one))) return undefined;
    // Only the `expire` and the writes that it did not read can decide the TTL.
    const from = begun.find((one) => !wasRead(one))!.start;
    const isExempt =
      this.#isExempt("stale-read", !this.#readsCopyOf(read, expire)) ||
      this.#mayLoseAny(begun, read) ||
      this.#isExempt(
        "expire-clock-error",
        this.#conditions.hadWrongClock(this.#storedKey, from - settleMs, read.end),
      ) ||
      this.#isExempt(
        "expire-before-switch",
        !this.#conditions.hadFeature(expiryRecords, from, read.end),
      );
    return isExempt ? undefined : `an acknowledged TTL is lost, ${describeCall(expire)}`;
  }

  /** Whether the TTL of the earlier `write` had ended before `expire`, which found a later value. */
  #isReplacedBy(write: KeyCall, expire: KeyCall): boolean {
    const endsAt = this.#latestEffectOf(write) + write.ttlMs! + this.#expiryErrorMs;
    return write !== expire && endsAt < expire.start;
  }

  #checkValues(read: KeyCall, values: readonly number[]): string | undefined {
    for (const value of values) {
      const problem = this.#checkOrigin(read, value);
      if (problem !== undefined) return problem;
    }
    const stored = (read.isFinal && this.#context.storedValuesOf?.(this.#key)) || [];
    for (const write of this.#valueWrites) {
      const isSeen = values.some((value) => countIn(value, write.amount!) > 0);
      if (!isSeen && this.#mustSee(read, write, values.length === 0))
        return `an acknowledged write is missing, ${describeCall(write)}`;
      if (!isSeen || this.#mayReturnAfterLoss(write, read)) continue;
      const overwrite = this.#findOverwrite(read, write);
      if (overwrite !== undefined)
        return `an overwritten write is visible, ${describeCall(write)} before ${describeCall(overwrite)}`;
      const copies = stored.filter(({ value }) => countIn(numberIn(value), write.amount!) > 0);
      if (copies.length > 0 && copies.every(({ isSuperseded }) => isSuperseded))
        return `a superseded write is back, ${describeCall(write)}`;
      if (values.includes(write.amount!) && this.#hasExpired(read, write))
        return `an expired value is visible, ${describeCall(write)}`;
    }
    return undefined;
  }

  checkListed(listing: KeyCall): string | undefined {
    if (listing.isListed === undefined) return undefined;
    if (!listing.isListed) {
      const missed = this.#valueWrites.find((write) => this.#mustSee(listing, write, true));
      return missed && `a listing lacks a key, ${describeCall(missed)}`;
    }
    const isGone = (write: KeyCall): boolean =>
      write.start > listing.end ||
      (this.#findOverwrite(listing, write) !== undefined &&
        !this.#mayReturnAfterLoss(write, listing));
    const mayBeDropped = this.#key.firstAmount > 1 && !this.#hidesDroppedValues(listing);
    return this.#valueWrites.every(isGone) && !mayBeDropped
      ? "a listing has an absent key"
      : undefined;
  }

  /** A read returns only values that were written to the key, each write at most once. */
  #checkOrigin(read: KeyCall, value: number): string | undefined {
    const { firstAmount } = this.#key;
    let rest = value - (value % firstAmount);
    if (!(value > 0)) return "a value was never written";
    if (rest === 0 && this.#hidesDroppedValues(read))
      return "a value of the dropped bucket is back";
    for (const write of this.#valueWrites) {
      const count = write.start <= read.end ? countIn(value, write.amount!) : 0;
      if (count > 1) return `a write applied ${count} times, ${describeCall(write)}`;
      rest -= count * write.amount!;
    }
    return rest === 0 ? undefined : "a value contains a write that failed or had not begun";
  }

  /** Before the replicas converge, a node that missed the drop can serve or rewrite an old value. */
  #hidesDroppedValues(read: KeyCall): boolean {
    if (this.#isExempt("lost-copies", this.#losses.overlap(0, read.end))) return false;
    if (this.#bucket.isConsistent) return true;
    const others = ["several-dcs", "moving", "disturbed"] as const;
    const meetsTombstone =
      this.#key.wasConsistent && this.#conditions.during(others, 0, read.end).length === 0;
    return read.isFinal === true || (meetsTombstone && !read.isDegraded);
  }

  /**
   * An acknowledged write is kept until it expires or another write replaces it. Only a delete or an
   * expiry leaves the key absent.
   */
  #mustSee(read: KeyCall, write: KeyCall, isAbsent: boolean): boolean {
    if (!this.#isCommittedBefore(write, read)) return false;
    const isFresh = this.#bucket.isConsistent || read.isFinal || this.#readsCopyOf(read, write);
    const begun = this.#writes.filter(({ start }) => start <= read.end);
    const mayRemove = (other: KeyCall): boolean =>
      this.#mayExpire(other, read) || (isDelete(other) && this.#mayEnd(other, write, read));
    const mayBeReplaced = begun.some((other) => this.#mayEnd(other, write, read));
    const mustExist = isAbsent && !begun.some(mayRemove);
    if ((mayBeReplaced && !mustExist) || this.#isExempt("stale-read", !isFresh)) return false;
    const extensions = write.ttlMs ? begun.filter(changesTtl) : [];
    // A write that replaced this one can be lost after a replica has dropped this one.
    const successors = begun.filter((other) => this.#mayEnd(other, write, read));
    if (this.#mayLoseAny([write, ...extensions, ...successors], read)) return false;
    if (mustExist) return true;
    return !(
      this.#isExempt("later-set-wins", this.#mayLoseToSet(write, begun, read)) ||
      this.#isExempt("degraded-set", this.#mayLoseBesideDegradedSet(write, begun)) ||
      this.#isExempt("degraded-modify", this.#mayLoseToUnread(write, begun, read))
    );
  }

  /** For a consistent scan, an unacknowledged write has also committed once a get has returned it. */
  #isCommittedBefore(write: KeyCall, read: KeyCall): boolean {
    if (write.outcome === "ok" && this.#isBefore(write, read)) return true;
    if (!this.#bucket.isConsistent || read.kind !== "list" || read.operation === "backup")
      return false;
    return this.#key.calls.some(
      ({ kind, end, values = [] }) =>
        kind === "get" &&
        end < read.start &&
        values.some((value) => countIn(value, write.amount!) > 0),
    );
  }

  /** Whether the quorum of `read` includes a node that has acknowledged `write`. */
  #readsCopyOf(read: KeyCall, { start, isStrict }: KeyCall): boolean {
    if (this.#isHealthyFor(read, start, read.end)) return true;
    if (isListing(read) && read.rowPrefix === undefined) return false;
    if (read.isDegraded || this.#losses.overlap(start, read.end)) return false;
    if (read.seesStrictWrites && isStrict) return true;
    return this.#requestKeysOf(read).every((key) =>
      this.#conditions.haveQuorumsOverlapped(key, start, read.end),
    );
  }

  /** Whether the nodes that may have served `call` had no fault. Any node may serve a listing of a whole bucket. */
  #isHealthyFor(call: KeyCall, from: number, to: number): boolean {
    if (isListing(call) && call.rowPrefix === undefined)
      return this.#conditions.isHealthy(from, to);
    return this.#requestKeysOf(call).every((key) => this.#conditions.isHealthyFor(key, from, to));
  }

  /** The requests of a row read are recorded under its row prefix (harness/key-traffic.ts). */
  #requestKeysOf({ rowPrefix }: KeyCall): Key[] {
    if (rowPrefix === undefined) return [this.#storedKey];
    return [this.#storedKey, keyOf(this.#bucket.name, Buffer.from(rowPrefix))];
  }

  /** Whether the overwrite `later` has read every attempt of the acknowledged `write`. */
  #hasRead(later: KeyCall, write: KeyCall): boolean {
    if (this.#isHealthyFor(later, write.start, later.end + replicationMs)) return true;
    if (isListing(later)) return false;
    if (later.kind === "put") return false;
    return this.#readsCopyOf(later, write);
  }

  /** Whether a write that replaced `write`, or changed its TTL, may be lost. */
  #mayReturnAfterLoss(write: KeyCall, read: KeyCall): boolean {
    if (!this.#losses.overlap(write.start, read.end)) return false;
    const later = this.#writes.filter((one) => this.#latestEffectOf(one) >= write.start);
    return this.#mayLoseAny(later, read);
  }

  #mayLoseAny(writes: readonly KeyCall[], read: KeyCall): boolean {
    const isKept = ({ outcome, start, end }: KeyCall): boolean =>
      this.#losses.keepsWrite(start, outcome === "ok" ? end + replicationMs : never, read.end);
    return this.#isExempt("lost-copies", !writes.every(isKept));
  }

  #mayExpire({ start, ttlMs = 0 }: KeyCall, read: KeyCall): boolean {
    return ttlMs > 0 && start + ttlMs - this.#expiryErrorMs <= read.end;
  }

  /** Whether an `expire` read `write` in time, and no update can have undone it. */
  #isTtlReplaced(write: KeyCall): boolean {
    if (this.#bucket.isConsistent || this.#bucket.kind === "lww") return false;
    const expiredAt = write.end + write.ttlMs! + this.#expiryErrorMs;
    const mayUndo = (one: KeyCall, expire: KeyCall): boolean => {
      const end = this.#latestEffectOf(one);
      // An `update` is a put whose context covers the expired values.
      const mayReplace = one.start <= expiredAt || one.operation === "update";
      if (!isUpdate(one) || end < expire.start || !mayReplace) return false;
      const conditions = this.#conditions;
      const mayFindExpired =
        this.#mayExpire(write, { ...one, end }) && !conditions.isHealthy(expire.start, end);
      return (
        this.#isExempt("late-extension", mayFindExpired) ||
        this.#isExempt(
          "expire-before-switch",
          !conditions.hadFeature(expiryRecords, write.start, end),
        )
      );
    };
    return this.#writes.some(
      (expire) =>
        expire.kind === "expire" &&
        expire.existed &&
        this.#isBefore(write, expire) &&
        !this.#mayExpire(write, expire) &&
        this.#conditions.isHealthy(write.start, expire.end) &&
        !this.#writes.some((one) => mayUndo(one, expire)),
    );
  }

  /** Whether `other` may have replaced `write`, or made it expire before the end of `read`. */
  #mayEnd(other: KeyCall, write: KeyCall, read: KeyCall): boolean {
    const isLww = this.#bucket.kind === "lww";
    const mayFollow = this.#latestEffectOf(other) + (isLww ? this.#skewMs : 0) >= write.start;
    const hasOldTtl = other === write && read.isFinal && write.ttlMs && this.#isTtlReplaced(write);
    const mayExpire = this.#mayExpire(other, read) && !hasOldTtl;
    if (mayExpire && (mayFollow || isUpdate(write))) return true;
    // Under last-write-wins, any write hides a concurrent one.
    if (other === write) return false;
    // A `modify` never replaces a value that it could not read.
    if (other.kind === "modify" && other.isDegraded) return false;
    const mayHaveSeen = this.#latestReadOf(other) + (isLww ? this.#skewMs : 0) >= write.start;
    return mayHaveSeen && (isLww || this.#replaces(other, write));
  }

  /** Whether `write` may be in a counter's start value that lost to a concurrent `set`. */
  #mayLoseToSet(write: KeyCall, writes: readonly KeyCall[], read: KeyCall): boolean {
    if (!this.#isReadAsNumber(read)) return false;
    if (read.operation !== "getNumber" && this.#hasCounterEnded(write, read)) return false;
    const sets = writes.filter((one) => isSet(one) && !isReadThenWrite(one));
    const mayLose = (start: KeyCall, set: KeyCall): boolean =>
      (this.#mayBeConcurrent(start, set) || (start !== set && this.#mayBeMisordered(start, set))) &&
      (isReadThenWrite(start) || this.#latestReadOf(set) + this.#skewMs >= start.start);
    return this.#startsWith(write, writes).some((start) => sets.some((set) => mayLose(start, set)));
  }

  /** Whether a delete before `write` has certainly removed every count. */
  #hasCounterEnded(write: KeyCall, read: KeyCall): boolean {
    const endsAll = (end: KeyCall): boolean =>
      this.#writes.every(
        (one) =>
          one.outcome === "ok" &&
          (one === end ||
            this.#isBefore(one, end) ||
            (one.kind !== "increment" && this.#isBefore(end, one))),
      );
    return (
      this.#conditions.isHealthy(this.#writes[0]!.start, read.end) &&
      this.#writes.some(
        (one) => one.kind === "delete" && this.#isBefore(one, write) && endsAll(one),
      )
    );
  }

  /** Whether `write` may be in the result of a `modify` that lost to a value that it could not read. */
  #mayLoseToUnread(write: KeyCall, writes: readonly KeyCall[], read: KeyCall): boolean {
    const isLww = this.#bucket.kind === "lww";
    // Any read hides the integer of a degraded `modify` beside another integer.
    const isInteger = !this.#bucket.isConsistent && this.#key.encoding === "decimal";
    if (!isLww && !this.#isReadAsNumber(read) && !(isInteger && write.isDegraded)) return false;
    // Under last-write-wins, one unreachable owner is enough.
    const mayMissValue = ({ kind, isDegraded, outcome, start, end }: KeyCall): boolean =>
      kind === "modify" &&
      (isDegraded || outcome !== "ok" || (isLww && !this.#conditions.isHealthy(start, end)));
    return this.#startsWith(write, writes).some(
      (one) => mayMissValue(one) && writes.some((other) => this.#mayBeConcurrent(one, other)),
    );
  }

  /**
   * A `set` that reached no owner hides a counter's earlier writes, and loses to a later one, by the nodes'
   * clocks. So does a `modify` of its number that reached no owner either.
   */
  #mayLoseBesideDegradedSet(write: KeyCall, writes: readonly KeyCall[]): boolean {
    if (!this.#isCounter) return false;
    const mayMissOwners = ({ isDegraded, outcome, start, end }: KeyCall): boolean =>
      isDegraded === true ||
      ((outcome !== "ok" || end - start >= hedgeDelayMsMin) &&
        !this.#conditions.isHealthy(start, end));
    const sets = writes.filter((one) => one.kind === "set" && mayMissOwners(one));
    const continuesSet = (one: KeyCall): boolean =>
      one.kind === "modify" &&
      mayMissOwners(one) &&
      sets.some(({ start }) => start <= this.#latestReadOf(one));
    const mayBeLater = (a: KeyCall, b: KeyCall): boolean =>
      this.#mayBeConcurrent(a, b) && this.#latestReadOf(a) + this.#skewMs >= b.start;
    const starts = this.#startsWith(write, writes);
    return [...sets, ...writes.filter(continuesSet)].some(
      (set) =>
        mayBeLater(set, write) ||
        (starts.includes(set) && writes.some((one) => mayBeLater(one, set))),
    );
  }

  /** Returns the writes whose stored number may contain `write`. A `modify` stores the whole total. */
  #startsWith(write: KeyCall, writes: readonly KeyCall[]): KeyCall[] {
    const mayContain = (one: KeyCall): boolean =>
      one.kind === "modify" &&
      (one.values?.some((value) => countIn(value, write.amount!) > 0) ??
        this.#latestReadOf(one) >= write.start);
    return writes.filter((one) => (one === write ? one.kind !== "increment" : mayContain(one)));
  }

  #isReadAsNumber({ operation }: KeyCall): boolean {
    return this.#isCounter || (!this.#bucket.isConsistent && operation === "getNumber");
  }

  /** Returns a write after which `read` must not contain `write`. */
  #findOverwrite(read: KeyCall, write: KeyCall): KeyCall | undefined {
    return this.#writes.find(
      (later) =>
        later.outcome === "ok" &&
        this.#replaces(later, write) &&
        this.#isBefore(write, later) &&
        this.#isBefore(later, read) &&
        (this.#bucket.isConsistent
          ? write.outcome === "ok" && (later.kind !== "clear" || this.#isListedReliably())
          : this.#replacesInOrdinaryBucket(later, write, read)),
    );
  }

  #replacesInOrdinaryBucket(later: KeyCall, write: KeyCall, read: KeyCall): boolean {
    if (later.kind === "clear" && !this.#isListedReliably()) return false;
    const isVisible = read.isFinal || this.#readsCopyOf(read, later);
    const wasSeen =
      later.replaced?.some((value) => countIn(value, write.amount!) > 0) ||
      (write.outcome === "ok" ? this.#hasRead(later, write) : this.#isLateWrite(write, later));
    const mayRestore = (one: KeyCall): boolean => one !== write && this.#mayUndo(one, later);
    return !(
      this.#isExempt("stale-read", !isVisible) ||
      this.#isExempt("unread-value", !wasSeen) ||
      this.#isExempt("concurrent-modify", this.#writes.some(mayRestore)) ||
      this.#isExempt("lww-clock-error", later.kind !== "set" && this.#mayBeMisordered(later, write))
    );
  }

  /** An `lww` put is ordered by its timestamp, and a hedged set by its ID. Both hold wall times. */
  #mayBeMisordered(later: KeyCall, write: KeyCall): boolean {
    const mayBeHedged = later.kind === "set" && later.end - later.start >= hedgeDelayMsMin;
    if (later.kind !== "put" && !mayBeHedged) return false;
    if (!this.#conditions.held("wrong-clock", write.start, later.end)) return false;
    if (later.kind === "put") {
      // A write can inherit a future timestamp from any earlier write of the key.
      const from = Math.min(...this.#writes.map(({ start }) => start)) - settleMs;
      if (!this.#conditions.hadWrongClock(this.#storedKey, from, later.end)) return false;
    }
    const maySeemNewer = (one: KeyCall): boolean =>
      one !== later &&
      one.start <= later.end &&
      this.#latestEffectOf(one) + this.#skewMs >= later.start;
    return this.#skewMs > orderedSkewMsMax || this.#writes.some(maySeemNewer);
  }

  /**
   * Whether an abandoned write was applied at once, or else waited in the network or at a paused
   * node until after `later`. It must then be refused.
   */
  #isLateWrite(write: KeyCall, later: KeyCall): boolean {
    const conditions = this.#conditions;
    const waits = conditions.during(["paused", "delayed"], write.start - settleMs, later.end);
    const [wait] = waits;
    if (wait === undefined || waits.length > 1) return false;
    // A long delay alone refuses an increment. Other writes must find the later one.
    const isIncrement = write.kind === "increment";
    if (!isIncrement && !this.#context.keepsTombstones) return false;
    if (wait.from + 100 > write.start || wait.to < later.end + 50) return false;
    const others: Condition[] = ["disturbed", "down", "full", "no-majority"];
    if (!isIncrement) others.push("wrong-clock", "moving");
    const isAlone = conditions.during(others, write.start - settleMs, wait.to + settleMs);
    return isAlone.length === 0 && write.end + 100 < later.start && later.kind !== "clear";
  }

  /** A `modify` that is concurrent with an overwrite can store the old value again. */
  #mayUndo(update: KeyCall, overwrite: KeyCall): boolean {
    if (update.kind !== "modify" || this.#latestEffectOf(update) < overwrite.start) return false;
    if (update.outcome !== "ok" && this.#isLateWrite(update, overwrite)) return false;
    return update.start <= this.#latestEffectOf(overwrite);
  }

  /** Whether the TTL of `write`, or that of a later `expire`, ended before `read`. */
  #hasExpired(read: KeyCall, write: KeyCall): boolean {
    if (write.outcome !== "ok" || write.kind === "increment") return false;
    if (this.#mayTakeLaterExpiry(read)) return false;
    const isHealthy = (from: number, to: number): boolean =>
      this.#bucket.isConsistent || this.#conditions.isHealthy(from, to);
    const hasEnded = ({ ttlMs = 0 }: KeyCall, setAt: number): boolean =>
      ttlMs > 0 && read.start > setAt + replicationMs + ttlMs + this.#expiryErrorMs;
    const expires = this.#writes.filter(
      (one) => changesTtl(one) && one.start <= read.end && this.#latestEffectOf(one) >= write.start,
    );
    if (!expires.every((one) => hasEnded(one, this.#latestEffectOf(one)))) return false;
    // A repeated attempt starts the TTL again.
    if (isHealthy(write.start, write.end) && hasEnded(write, write.end)) return true;
    return expires.some(
      (one) =>
        one.existed &&
        this.#isBefore(write, one) &&
        isHealthy(write.start, read.isFinal ? one.end : read.end),
    );
  }

  /** A counter or a patched object expires as a whole, at the later time of two concurrent writes. */
  #mayTakeLaterExpiry(read: KeyCall): boolean {
    const isPatched = !this.#bucket.isConsistent && this.#writes.some((w) => w.kind === "patch");
    if (!this.#isCounter && !isPatched) return false;
    const begun = this.#writes.filter(({ start }) => start <= read.end);
    const hasNotEnded = (one: KeyCall): boolean =>
      !isDelete(one) &&
      (!one.ttlMs ||
        this.#latestEffectOf(one) + replicationMs + one.ttlMs + this.#expiryErrorMs >= read.start);
    return begun.some(
      (one) => hasNotEnded(one) && begun.some((other) => this.#mayBeConcurrent(one, other)),
    );
  }

  #mayBeConcurrent(a: KeyCall, b: KeyCall): boolean {
    const isReadBy = (first: KeyCall, second: KeyCall): boolean =>
      first.outcome === "ok" &&
      second.kind !== "put" &&
      this.#isBefore(first, second) &&
      this.#conditions.isHealthyFor(this.#storedKey, first.start, second.end);
    return a !== b && !isReadBy(a, b) && !isReadBy(b, a);
  }

  #isExempt(name: keyof typeof valueExemptions, holds: boolean): boolean {
    return this.#conditions.exemptions.applies(name, holds);
  }

  get #isCounter(): boolean {
    return !this.#bucket.isConsistent && this.#writes.some(({ kind }) => kind === "increment");
  }

  /** A scan can hide a key because of an unfinished delete, or an expiry by a fast clock. */
  #isListedReliably(): boolean {
    return this.#writes.every(({ outcome, ttlMs = 0 }) => outcome === "ok" && ttlMs === 0);
  }

  /** Whether `later` removes `write` if it sees it. */
  #replaces({ kind, removes = [] }: KeyCall, write: KeyCall): boolean {
    if (kind === "patch") return removes.includes(write.amount!);
    if (kind === "put") return this.#bucket.isConsistent || this.#bucket.kind === "lww";
    return kind === "set" || kind === "delete" || kind === "clear";
  }

  #isBefore(first: KeyCall, second: KeyCall): boolean {
    return first.end + this.#lagMs(first) < second.start;
  }

  /** Under faults, another attempt of an acknowledged write can arrive until its timeout. */
  #latestEffectOf(write: KeyCall): number {
    if (write.outcome !== "ok") return never;
    const { start, end, timeoutMs } = write;
    if (this.#bucket.isConsistent) return end;
    return (this.#conditions.isHealthy(start, end) ? end : end + timeoutMs) + this.#lagMs(write);
  }

  /**
   * A write with an unknown outcome can become visible at any time. But it reads the key and takes its
   * timestamp before its deadline, unless a fault holds the request for longer.
   */
  #latestReadOf(write: KeyCall): number {
    if (write.outcome === "ok") return this.#latestEffectOf(write);
    const { start, end, timeoutMs } = write;
    const holds = this.#conditions.during(
      ["paused", "delayed", "disturbed"],
      start,
      end + timeoutMs,
    );
    return Math.max(end, ...holds.map(({ to }) => to)) + timeoutMs + this.#lagMs(write);
  }

  /** Each data centre serves an ordinary bucket from its own copies. */
  #lagMs({ start, end }: KeyCall): number {
    const isLocal = this.#bucket.isConsistent || !this.#conditions.held("several-dcs", start, end);
    return isLocal ? 0 : replicationMs;
  }

  get #expiryErrorMs(): number {
    return this.#skewMs + expiryToleranceMs;
  }
}

function isDelete({ kind }: KeyCall): boolean {
  return kind === "delete" || kind === "clear";
}

function isListing({ kind }: KeyCall): boolean {
  return kind === "list" || kind === "clear";
}

function isSet({ kind }: KeyCall): boolean {
  return kind === "set" || kind === "put";
}

/** Whether the call adds to the value that it finds. */
function isUpdate({ kind }: KeyCall): boolean {
  return kind === "increment" || kind === "patch" || kind === "modify";
}

/** Whether the call stores the expiry time that it has read. */
function keepsTtl({ kind, setsExpiry }: KeyCall): boolean {
  return kind === "modify" || (kind === "patch" && !setsExpiry);
}

function changesTtl({ kind, setsExpiry }: KeyCall): boolean {
  return kind === "expire" || (kind === "patch" && setsExpiry === true);
}

/** Converts the calls of a consistent key for the linearizability checker. */
function toRegisterCalls({ calls }: ModelKey): Call[] {
  const seen = calls.flatMap(({ values = [], removes = [] }) => [...values, ...removes]);
  const hasTtl = calls.some(({ ttlMs = 0 }) => ttlMs > 0);
  return calls.flatMap((call): Call[] => {
    const { kind, amount, values, outcome } = call;
    // A scan of converged replicas shows whole transactions. It judges expiry by its own clock.
    if (kind === "list")
      return call.isFinal && values && !hasTtl
        ? [{ ...call, kind: "get", result: values[0], isRedis: true }]
        : [];
    // A `clear` deletes the key only if its scan found it.
    if (kind === "clear") return outcome === "failed" ? [] : [{ ...call, ...unknownDelete }];
    const result = values !== undefined && values.length > 1 ? Number.NaN : values?.[0];
    const isUnseen = isWrite(call) && seen.every((value) => countIn(value, amount ?? 1) === 0);
    if (isUpdate(call))
      return [
        { ...call, kind: kind === "patch" ? kind : "increment", by: amount, result, isUnseen },
      ];
    return [{ ...call, kind: kind === "put" ? "set" : kind, value: amount, result, isUnseen }];
  });
}

const unknownDelete = { kind: "delete", outcome: "unknown" } as const;

/** Times are shown without the digits that all runs share. */
export function describeCall(call: KeyCall): string {
  const { operation, amount, ttlMs, condition, start, end, outcome, values, isListed } = call;
  const digitsOf = (value: number): string =>
    [...value.toString(4)]
      .reverse()
      .flatMap((digit, i) => Array.from({ length: Number(digit) }, () => `#${i}`))
      .join("+");
  return [
    operation,
    call.isStrict && "strict",
    call.rowPrefix && `in ${call.rowPrefix}`,
    call.transaction && `T${call.transaction} ${call.kind}`,
    amount && digitsOf(amount),
    call.removes?.map((one) => `-${digitsOf(one)}`).join(" "),
    ttlMs && `ttl ${ttlMs}`,
    condition && `if ${JSON.stringify(condition)}`,
    `[${(start % 1e8).toFixed(1)}, ${(end % 1e8).toFixed(1)}] ${outcome}`,
    values && `= (${values.map(digitsOf).join(" | ")})`,
    isListed !== undefined && (isListed ? "listed" : "not listed"),
    call.isDegraded && "degraded",
  ]
    .filter(Boolean)
    .join(" ");
}
