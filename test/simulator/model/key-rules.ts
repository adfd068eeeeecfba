/**
 * The rules of docs/guarantees.md for the calls of one key. They say which writes a read must
 * contain, and which it must not. A consistent key must also be linearizable.
 */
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
} from "./history.ts";

export interface RuleContext {
  readonly conditions: Conditions;
  /** False if the run may have destroyed every copy of an acknowledged write in the bucket. */
  readonly keepsWrites: boolean;
  /** False if GC may remove a tombstone before a delayed write arrives. */
  readonly keepsTombstones: boolean;
}

/** On a healthy cluster, a write has reached every owner in every data centre after this time. */
export const replicationMs = 1_000;
/** Expiry times are rounded, and a node reads its wall clock once per tick. */
const expiryToleranceMs = 5;
const hedgeDelayMsMin = 25;
const never = Number.POSITIVE_INFINITY;

export function checkKey(bucket: ModelBucket, key: ModelKey, context: RuleContext): string[] {
  const violations = new KeyRules(bucket, key, context).check();
  if (violations.length === 0 && bucket.isConsistent && context.keepsWrites) {
    const violation = checkLinearizable(toRegisterCalls(key), 2 * context.conditions.clockErrorMs);
    if (violation !== undefined) violations.push(violation);
  }
  return violations.slice(0, 1);
}

/** The keys of a group are linearizable as one object. */
export function checkGroup(keys: readonly ModelKey[], context: RuleContext): string | undefined {
  if (!context.keepsWrites) return undefined;
  return checkGroupLinearizable(
    keys.map(toRegisterCalls),
    2 * context.conditions.clockErrorMs,
    true,
  );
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

  constructor(bucket: ModelBucket, key: ModelKey, context: RuleContext) {
    this.#bucket = bucket;
    this.#key = key;
    this.#context = context;
    this.#conditions = context.conditions;
    this.#writes = key.calls.filter(mayBeApplied);
    this.#valueWrites = this.#writes.filter(({ amount }) => amount !== undefined);
    this.#skewMs = 2 * context.conditions.clockErrorMs;
  }

  check(): string[] {
    if (this.#mayCountTwice()) return [];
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
    if (!this.#context.keepsWrites) return undefined;
    for (const write of this.#valueWrites) {
      const isSeen = values.some((value) => countIn(value, write.amount!) > 0);
      if (!isSeen && this.#mustSee(read, write))
        return `an acknowledged write is missing, ${describeCall(write)}`;
      const overwrite = isSeen ? this.#findOverwrite(read, write) : undefined;
      if (overwrite !== undefined)
        return `an overwritten write is visible, ${describeCall(write)} before ${describeCall(overwrite)}`;
      if (values.includes(write.amount!) && this.#hasExpired(read, write))
        return `an expired value is visible, ${describeCall(write)}`;
    }
    return undefined;
  }

  #checkListed(listing: KeyCall): string | undefined {
    if (listing.isListed === undefined || !this.#context.keepsWrites) return undefined;
    if (!listing.isListed) {
      const missed = this.#valueWrites.find((write) => this.#mustSee(listing, write));
      return missed && `a listing lacks a key, ${describeCall(missed)}`;
    }
    const isGone = (write: KeyCall): boolean =>
      write.start > listing.end || this.#findOverwrite(listing, write) !== undefined;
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
    if (rest === 0 && this.#context.keepsWrites && this.#hidesDroppedValues(read))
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
    if (this.#bucket.isConsistent) return true;
    if (this.#writes.some(({ kind }) => kind === "expire")) return false;
    const others = ["several-dcs", "moving", "disturbed"] as const;
    const meetsTombstone =
      this.#key.wasConsistent && this.#conditions.during(others, 0, read.end).length === 0;
    return read.isFinal === true || (meetsTombstone && !read.isDegraded);
  }

  /** An acknowledged write is kept until it expires or another write replaces it. */
  #mustSee(read: KeyCall, write: KeyCall): boolean {
    if (write.outcome !== "ok" || !this.#isBefore(write, read)) return false;
    const isFresh =
      this.#bucket.isConsistent ||
      read.isFinal ||
      this.#conditions.isHealthy(write.start, read.end);
    return (
      isFresh &&
      !this.#writes.some((other) => other.start <= read.end && this.#mayEnd(other, write, read))
    );
  }

  /** Whether `other` may have replaced `write`, or made it expire before the end of `read`. */
  #mayEnd(other: KeyCall, write: KeyCall, read: KeyCall): boolean {
    const isLww = this.#bucket.kind === "lww";
    const mayFollow = this.#latestEffectOf(other) + (isLww ? this.#skewMs : 0) >= write.start;
    const { ttlMs = 0 } = other;
    const mayExpire = ttlMs > 0 && other.start + ttlMs - this.#expiryErrorMs <= read.end;
    if (mayExpire && (mayFollow || write.kind === "increment" || write.kind === "modify"))
      return true;
    // Under last-write-wins, any write hides a concurrent one.
    if (other === write) return false;
    // An integer that is written beside a counter replaces the counter's start value.
    if (other.kind === "put" && this.#isCounter && this.#mayBeInStartValue(write)) return true;
    return mayFollow && (isLww || this.#overwrites(other));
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
    // A hedged set orders itself by operation IDs, which hold wall times.
    const mayBeHedged = later.kind === "set" && later.end - later.start >= hedgeDelayMsMin;
    const usesClocks = later.kind === "put" || mayBeHedged;
    if (usesClocks && conditions.held("wrong-clock", write.start, later.end)) return false;
    if (later.kind === "clear" && !this.#isListedReliably()) return false;
    const isVisible = read.isFinal || conditions.isHealthy(later.start, read.end);
    const wasSeen =
      write.outcome === "ok"
        ? conditions.isHealthy(write.start, later.end + replicationMs)
        : this.#isLateWrite(write, later);
    const mayRestore = (one: KeyCall): boolean => one !== write && this.#mayUndo(one, later);
    return isVisible && wasSeen && !this.#writes.some(mayRestore);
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
    if (!["modify", "expire", "increment"].includes(update.kind)) return false;
    if (this.#latestEffectOf(update) < overwrite.start) return false;
    if (update.outcome !== "ok" && this.#isLateWrite(update, overwrite)) return false;
    if (update.start > this.#latestEffectOf(overwrite)) return false;
    // While the nodes agree on the key's first owner, only the increment itself survives.
    const [from, to] = [overwrite.start - settleMs, overwrite.end + replicationMs];
    const hasOneOwner = this.#conditions.during(
      ["moving", "rebuilding", "several-dcs", "unavailable"],
      from,
      to,
    );
    // An import is a put with a context, which does not wait in the owner's queue.
    const isQueued =
      update.kind === "increment" && update.outcome === "ok" && overwrite.operation !== "import";
    return !isQueued || hasOneOwner.some((span) => span.to !== never || span.node === 0);
  }

  #hasExpired(read: KeyCall, write: KeyCall): boolean {
    const { ttlMs = 0, outcome, start, end } = write;
    if (ttlMs === 0 || outcome !== "ok" || write.kind === "increment") return false;
    if (this.#writes.some(({ kind }) => kind === "expire")) return false;
    // A repeated attempt starts the TTL again.
    const isWrittenOnce = this.#bucket.isConsistent || this.#conditions.isHealthy(start, end);
    return isWrittenOnce && read.start > end + replicationMs + ttlMs + this.#expiryErrorMs;
  }

  /** A counter that two owners change at once adds its earlier counts to the result of a `modify`. */
  #mayCountTwice(): boolean {
    const conditions = this.#conditions;
    const hadTwoOwners = ({ start, end }: KeyCall): boolean =>
      !conditions.isHealthy(start, end + replicationMs) ||
      conditions.during(["moving", "several-dcs"], start - settleMs, end + settleMs).length > 0;
    const isUpdate = ({ kind }: KeyCall): boolean => kind === "modify" || kind === "increment";
    const updates = this.#writes.filter(isUpdate);
    const hasModify = updates.some(({ kind }) => kind === "modify");
    return this.#isCounter && hasModify && updates.some(hadTwoOwners);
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
