/**
 * The rules of docs/guarantees.md for the calls of one key. They say which writes a read must
 * contain, and which it must not. A consistent key must also be linearizable.
 */
import { keyOf } from "../../../src/core/base/key.ts";
import type { StoredValue } from "../checkers/overwrite-observer.ts";
import { checkGroupLinearizable, checkLinearizable } from "../consistent/linearizability.ts";
import type { Call } from "../consistent/model.ts";
import { type Condition, type Conditions, settleMs } from "./conditions.ts";
import {
  countIn,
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
    const violation = checkLinearizable(toRegisterCalls(key), 2 * context.conditions.clockErrorMs);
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
  return checkGroupLinearizable(
    keys.map(toRegisterCalls),
    2 * context.conditions.clockErrorMs,
    true,
  );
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
    this.#skewMs = 2 * context.conditions.clockErrorMs;
  }

  check(): string[] {
    return this.#key.calls.flatMap((call) => {
      const problem = call.values ? this.#checkValues(call, call.values) : this.#checkListed(call);
      return problem === undefined ? [] : [`${problem}: ${describeCall(call)}`];
    });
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

  #checkListed(listing: KeyCall): string | undefined {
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
    if (write.outcome !== "ok" || !this.#isBefore(write, read)) return false;
    const isFresh =
      this.#bucket.isConsistent ||
      read.isFinal ||
      this.#conditions.isHealthy(write.start, read.end);
    const begun = this.#writes.filter(({ start }) => start <= read.end);
    const mayRemove = (other: KeyCall): boolean =>
      this.#mayExpire(other, read) || (isDelete(other) && this.#mayEnd(other, write, read));
    const mayBeReplaced = begun.some((other) => this.#mayEnd(other, write, read));
    const mustExist = isAbsent && !begun.some(mayRemove);
    if ((mayBeReplaced && !mustExist) || this.#isExempt("stale-read", !isFresh)) return false;
    const extensions = write.ttlMs ? begun.filter(({ kind }) => kind === "expire") : [];
    // A write that replaced this one can be lost after a replica has dropped this one.
    const successors = begun.filter((other) => this.#mayEnd(other, write, read));
    if (this.#mayLoseAny([write, ...extensions, ...successors], read)) return false;
    return (
      mustExist || !this.#isExempt("concurrent-start-values", this.#mayLoseStart(write, begun))
    );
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
    // An `update` is a put whose context covers the expired values.
    const mayUndo = (one: KeyCall, expire: KeyCall): boolean =>
      (one.kind === "increment" || one.kind === "modify") &&
      this.#latestEffectOf(one) >= expire.start &&
      (one.start <= expiredAt || one.operation === "update");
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
    if (mayExpire && (mayFollow || write.kind === "increment" || write.kind === "modify"))
      return true;
    // Under last-write-wins, any write hides a concurrent one.
    if (other === write) return false;
    return mayFollow && (isLww || this.#overwrites(other));
  }

  /** Whether `write` may be part of a counter's start value that lost to a concurrent one. */
  #mayLoseStart(write: KeyCall, writes: readonly KeyCall[]): boolean {
    if (!this.#isCounter || !this.#mayBeInStartValue(write)) return false;
    const starts = writes.filter(({ kind, amount }) => amount && kind !== "increment");
    const isReadBy = (first: KeyCall, second: KeyCall): boolean =>
      first.outcome === "ok" &&
      second.kind !== "put" &&
      this.#isBefore(first, second) &&
      this.#conditions.isHealthy(first.start, second.end) &&
      (second.kind === "modify" || !this.#conditions.held("wrong-clock", first.start, second.end));
    return starts.some((a) => starts.some((b) => a !== b && !isReadBy(a, b) && !isReadBy(b, a)));
  }

  /** A `modify` stores the whole total, with the earlier increments, as the start value. */
  #mayBeInStartValue(write: KeyCall): boolean {
    const mayInclude = (one: KeyCall): boolean =>
      one.kind === "modify" && this.#latestEffectOf(one) >= write.start;
    return write.kind !== "increment" || this.#writes.some(mayInclude);
  }

  /** Returns a write after which `read` must not contain `write`. */
  #findOverwrite(read: KeyCall, write: KeyCall): KeyCall | undefined {
    return this.#writes.find(
      (later) =>
        later.outcome === "ok" &&
        this.#overwrites(later) &&
        this.#isBefore(write, later) &&
        this.#isBefore(later, read) &&
        (this.#bucket.isConsistent
          ? write.outcome === "ok" && (later.kind !== "clear" || this.#isListedReliably())
          : this.#replacesInOrdinaryBucket(later, write, read)),
    );
  }

  #replacesInOrdinaryBucket(later: KeyCall, write: KeyCall, read: KeyCall): boolean {
    const conditions = this.#conditions;
    if (later.kind === "clear" && !this.#isListedReliably()) return false;
    const isVisible = read.isFinal || conditions.isHealthy(later.start, read.end);
    const wasSeen =
      write.outcome === "ok"
        ? conditions.isHealthy(write.start, later.end + replicationMs)
        : this.#isLateWrite(write, later);
    const mayRestore = (one: KeyCall): boolean => one !== write && this.#mayUndo(one, later);
    const clockError = later.kind === "put" ? "lww-clock-error" : "set-with-clock-error";
    return !(
      this.#isExempt("stale-read", !isVisible) ||
      this.#isExempt("unread-value", !wasSeen) ||
      this.#isExempt("concurrent-update", this.#writes.some(mayRestore)) ||
      this.#isExempt("reset-clock-error", this.#mayOutliveReset(write, later, read)) ||
      this.#isExempt(clockError, this.#mayBeMisordered(later, write))
    );
  }

  /** A set of a plain integer does not wait in the owner's queue, so an increment can be its sibling. */
  #mayOutliveReset(write: KeyCall, reset: KeyCall, read: KeyCall): boolean {
    const isConcurrentIncrement = ({ kind, start, end }: KeyCall): boolean =>
      kind === "increment" && start <= reset.end && end >= reset.start;
    return (
      reset.start - write.end <= this.#skewMs &&
      this.#mayExpire(reset, read) &&
      this.#mayBeInStartValue(write) &&
      this.#writes.some(isConcurrentIncrement)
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
      const key = keyOf(this.#bucket.name, Buffer.from(this.#key.name));
      if (!this.#conditions.hadWrongClock(key, from, later.end)) return false;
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

  /** An update that is concurrent with an overwrite can store the old value again. */
  #mayUndo(update: KeyCall, overwrite: KeyCall): boolean {
    if (!["modify", "increment"].includes(update.kind)) return false;
    if (this.#latestEffectOf(update) < overwrite.start) return false;
    if (update.outcome !== "ok" && this.#isLateWrite(update, overwrite)) return false;
    if (update.start > this.#latestEffectOf(overwrite)) return false;
    if (update.kind === "increment" && this.#recordsReplacedCounts(overwrite)) return false;
    // While the nodes agree on the key's first owner, only the increment itself survives.
    const [from, to] = [overwrite.start - settleMs, overwrite.end + replicationMs];
    const hasOneOwner = this.#conditions.during(
      ["moving", "rebuilding", "several-dcs", "unavailable"],
      from,
      to,
    );
    const isQueued = update.kind === "increment" && update.outcome === "ok";
    return !isQueued || hasOneOwner.some((span) => span.to !== never || span.node === 0);
  }

  /** A set records the counts that it replaces. A delete removes that record. */
  #recordsReplacedCounts(overwrite: KeyCall): boolean {
    const mayDropRecord = (one: KeyCall): boolean =>
      isDelete(one) && this.#latestEffectOf(one) >= overwrite.start;
    // Clocks order the start values of a key that was not a counter yet.
    return this.#skewMs === 0 && !this.#writes.some(mayDropRecord);
  }

  /** Whether the TTL of `write`, or that of a later `expire`, ended before `read`. */
  #hasExpired(read: KeyCall, write: KeyCall): boolean {
    if (write.outcome !== "ok" || write.kind === "increment") return false;
    const isHealthy = (from: number, to: number): boolean =>
      this.#bucket.isConsistent || this.#conditions.isHealthy(from, to);
    const hasEnded = ({ ttlMs = 0 }: KeyCall, setAt: number): boolean =>
      ttlMs > 0 && read.start > setAt + replicationMs + ttlMs + this.#expiryErrorMs;
    const expires = this.#writes.filter(
      (one) =>
        one.kind === "expire" && one.start <= read.end && this.#latestEffectOf(one) >= write.start,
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

  #overwrites({ kind }: KeyCall): boolean {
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

/** Converts the calls of a consistent key for the linearizability checker. */
function toRegisterCalls({ calls }: ModelKey): Call[] {
  const seen = calls.flatMap(({ values = [] }) => values);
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
    if (kind === "increment" || kind === "modify")
      return [{ ...call, kind: "increment", by: amount, result, isUnseen }];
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
    call.transaction && `T${call.transaction} ${call.kind}`,
    amount && digitsOf(amount),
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
