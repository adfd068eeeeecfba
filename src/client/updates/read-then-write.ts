/**
 * Changes a key in the client, with a read and then a write. It serves `modify`, `update` and
 * sessions.
 *
 * - A round is one read, one call of the caller's function, and one write.
 * - A round is lost if the write's condition fails, because another client changed the key first.
 * - After a lost round, the next read asks for a reservation. The owner then delays other writes until
 *   this client's write arrives, so that a slow client is not starved.
 *
 * In an ordinary bucket, `update` writes without a condition, so concurrent calls create siblings
 * instead of losing rounds. The call then reads again and merges them: with the resolver or the
 * value's CRDT type if there is one, and otherwise by calling the function with all siblings.
 *
 * Example: two clients read the G-Set {a}. One writes {a, b} and the other {a, c}, so the key has two
 * siblings. A client that finds its own value among siblings waits for a random delay, reads again,
 * and writes {a, b, c}. The other client then finds one value, and writes nothing.
 */

import { performance } from "../../../native-free-engine/base/real-timers.ts";
import type { Context } from "../../calls/context.ts";
import { builtInResolver, isCustomResolver, lww, type Resolver } from "../../calls/resolvers.ts";
import { expiryOf, findBucketResolver } from "../../calls/siblings.ts";
import type { Expiry } from "../../calls/writes.ts";
import { ClusterError, isClusterError } from "../../errors.ts";
import type { Key } from "../../model/base/key.ts";
import { deadlineMsMin } from "../../model/base/limits.ts";
import { type Crdt, fromSiblings } from "../../model/crdt/crdt.ts";
import { pnCounter } from "../../model/crdt/pn-counter.ts";
import { isPnCounter, parseDecimal } from "../../model/updates/counter.ts";
import { roleOfSet } from "../../model/updates/degraded-sets.ts";
import {
  formatKeyVersion,
  isBallot,
  isConsistentContext,
  noBallot,
} from "../../model/versions/ballots.ts";
import { decodeUnverifiedContext } from "../../protocol/codec/signed-context.ts";
import type { Reservation } from "../../protocol/commands.ts";
import type { BytesInput, Found, IncrementOptions, Stored } from "../api.ts";
import type { ClientDeps } from "../client-deps.ts";
import { checkedContext, checkedValue } from "../convert/input.ts";
import { conflictError } from "../convert/key-errors.ts";
import { ttlRecordOf, withDegraded } from "../convert/results.ts";
import { gSet } from "../crdt/g-set.ts";
import { orSet } from "../crdt/or-set.ts";
import { reasonOf } from "../dispatch/call.ts";
import { reservationAfter } from "../dispatch/reservation.ts";
import type { ReadWriter, WriteOptions } from "../keys/key-requests.ts";
import { hasLaterUpdate } from "../queue/key-order.ts";
import type { QueuedCall } from "../queue/queued-call.ts";

/** Maximum read-merge-write rounds of one update while other clients keep creating siblings. */
const mergeRoundsMax = 16;
/** Maximum random backoff, as a multiple of the duration of the last read-write round. */
const backoffFactorMax = 32;
/** A backoff takes at most this fraction of the remaining time, so older calls retry sooner. */
const backoffFractionMax = 1 / 8;
/**
 * A round that took longer than this waited for an election or a move, so it does not predict the next
 * one.
 */
const usualRoundMsMax = 500;

const crdts: readonly Crdt<unknown>[] = [pnCounter, gSet, orSet];

/** A key's new value. Undefined deletes the key. */
type NewValue = BytesInput | undefined;
export type ChangeFunction = (found: Found) => NewValue | Promise<NewValue>;
/** Merges siblings without reapplying the update. Returns undefined if they cannot be merged. */
type SiblingMerger = (found: Found) => Uint8Array | undefined;
/** Reads a key, applies a change, writes the result and merges any new siblings. */
export class ReadThenWrite {
  /** Makes the key's first owner coordinate the reads. */
  readsAtOwner: true | undefined;
  readonly #deps: ClientDeps;
  readonly #bucketOrSession: ReadWriter;
  readonly #key: Key;
  readonly #options: IncrementOptions;
  readonly #call: QueuedCall;
  #lostRounds = 0;
  /** The reservation of the current round, until a write uses it. */
  #reservation: Omit<Reservation, "ageMs"> | undefined;
  #backoffCount = 0;

  constructor(
    deps: ClientDeps,
    target: ReadWriter,
    key: Key,
    options: IncrementOptions,
    call: QueuedCall,
  ) {
    this.#deps = deps;
    this.#bucketOrSession = target;
    this.#key = key;
    this.#options = options;
    this.#call = call;
  }

  /** The rest of the call's timeout, but at least `deadlineMsMin`. */
  remainingMs(): number {
    return Math.max(deadlineMsMin, Math.round(this.#call.deadline.remainingMs()));
  }

  /** Whether this update uses the last-write-wins resolver, which keeps only one sibling. */
  get #isLww(): boolean {
    return this.#builtInResolver() === lww && !this.#bucketOrSession.isConsistent;
  }

  async changeAndMerge(change: ChangeFunction): Promise<Stored> {
    const { stored, value } = await this.run(
      async (found, value) => ({ stored: await this.write(value, found), value }),
      change,
    );
    // A write with a version went to a consistent bucket, which has no siblings.
    if (value === undefined || stored.version !== undefined) return stored;
    // If the bucket's resolver accepts this value's format (JSON arrays for `union`, for
    // example), reads will merge any siblings, so the update is complete.
    const isAccepted = this.#builtInResolver()?.([{ value, time: 0, actor: "" }]) !== undefined;
    if (isAccepted && this.#options.resolve === undefined) return stored;
    const isResolved = isAccepted || isCustomResolver(this.#options.resolve);
    const merge = isResolved ? (found: Found) => found.value : crdtMergeFor(value);
    if (merge === undefined)
      return this.#repeatUntilNoSiblings(stored, value, change).catch(throwAsApplied);
    // Ignore a failure to merge siblings. The change is already stored, and an error could make
    // the caller apply it twice.
    return this.#mergeSiblings(stored, value, merge).catch(() => stored);
  }

  /** In a consistent bucket, the `context` option acts as `ifVersion`. */
  #checkContext(found: Found): void {
    const { context } = this.#options;
    if (!context || !isFromConsistentKey(found.context)) return;
    const { dots } = decodeUnverifiedContext(checkedContext(context)!.bytes);
    const dot = dots.find(({ actor }) => isBallot(actor) && actor !== noBallot);
    if ((dot && formatKeyVersion(dot)) === found.version) return;
    const problem = "the key has changed since the context was read";
    throw new ClusterError("PRECONDITION_FAILED", `${problem}; read it again`);
  }

  async #applyChange(change: ChangeFunction, found: Found): Promise<Uint8Array | undefined> {
    const value = await this.#deps.queue.runFunction(this.#call, this.#key.bucket, () =>
      change(found),
    );
    return value === undefined ? undefined : checkedValue(value);
  }

  /** Reads the key and calls `write`. Starts again after a contention error or a version conflict. */
  async run<T>(
    write: (found: Found, changed: Uint8Array | undefined) => Promise<T>,
    change?: ChangeFunction,
  ): Promise<T> {
    try {
      return await this.#runRounds(write, change);
    } catch (error) {
      throw this.#lostRounds > 0 && isQueueTimeout(error)
        ? versionConflictError(this.#key, error)
        : error;
    } finally {
      const id = this.takeReservationId();
      // The reservation expires if its cancellation fails.
      if (id !== undefined) this.read({ id, durationMs: 0, ageMs: 0 }).catch(() => undefined);
    }
  }

  async #runRounds<T>(
    write: (found: Found, changed: Uint8Array | undefined) => Promise<T>,
    change: ChangeFunction | undefined,
  ): Promise<T> {
    const callBeganAt = performance.now();
    for (;;) {
      const startedAt = performance.now();
      const found = await (this.#reservation ? this.#readReserved(callBeganAt) : this.read());
      const readAt = performance.now();
      this.#checkContext(found);
      // An error from the caller's function is never retried, whatever its code.
      const changed = change && (await this.#applyChange(change, found));
      const changeMs = performance.now() - readAt;
      try {
        return await write(found, changed);
      } catch (error) {
        if (isClusterError(error, "PRECONDITION_FAILED") && error.applied === "no") {
          // A round that the timeout interrupts would leave the outcome unknown.
          const roundMs = performance.now() - startedAt - changeMs;
          const marginMs = deadlineMsMin + 2 * Math.min(roundMs, usualRoundMsMax);
          if (this.remainingMs() <= marginMs) throw versionConflictError(this.#key, error);
          this.#lostRounds += 1;
          this.#reservation = reservationAfter(this.#lostRounds, changeMs);
          // Retry without a backoff after the first two lost rounds. One reservation may not be
          // enough, because in an ordinary bucket it does not delay the sets that have already begun.
          if (this.#reservation !== undefined && this.#lostRounds <= 2) continue;
        } else if (!isContentionError(error) || this.remainingMs() <= deadlineMsMin) throw error;
      }
      await this.backOff(startedAt);
    }
  }

  /** Waits for the reservation. The owner refuses a read that has waited for long with CONFLICT. */
  async #readReserved(callBeganAt: number): Promise<Found> {
    const { deadline } = this.#call;
    const remainingMs = deadline.remainingMs();
    this.readsAtOwner = true;
    for (;;) {
      const ageMs = Math.round(performance.now() - callBeganAt);
      try {
        return await this.read({ ...this.#reservation!, ageMs });
      } catch (error) {
        if (!isContentionError(error)) throw error;
        // The owner is serving older calls, so restore the time that this call had left. A full
        // restart would let two calls that always lose run for ever.
        if (!deadline.isHard) deadline.setRemaining(performance.now(), remainingMs);
        else if (this.remainingMs() <= Math.min(usualRoundMsMax, remainingMs / 4)) throw error;
      }
    }
  }

  /** Call for each write. The owner ends the reservation when that write arrives. */
  takeReservationId(): number | undefined {
    const id = this.#reservation?.id;
    this.#reservation = undefined;
    return id;
  }

  async #repeatUntilNoSiblings(
    first: Stored,
    written: Uint8Array,
    change: ChangeFunction,
  ): Promise<Stored> {
    let stored = first;
    let found = await this.read();
    if (this.#isBesideIncrements(written, found)) return stored;
    for (let writes = 1; found.values.length > 1; writes++) {
      if (writes === mergeRoundsMax) {
        const problem = `other clients created siblings after each of ${mergeRoundsMax} merges`;
        throw conflictError(this.#key.bytes, `${problem}; retry later, or use a resolver`);
      }
      const startedAt = performance.now();
      stored = await this.write(await this.#applyChange(change, found), found);
      found = await this.read();
      if (found.values.length < 2) break;
      await this.backOff(startedAt);
      found = await this.read();
    }
    return { ...stored, context: found.context };
  }

  /** Reads add concurrent increments to a written number, so the change must not be applied again. */
  #isBesideIncrements(written: Uint8Array, { values }: Found): boolean {
    const number = parseDecimal(written);
    if (number === undefined || values.length < 2) return false;
    const others = values.filter((value) => !isPnCounter(value));
    return others.length < 2 && others.every((value) => parseDecimal(value) === number);
  }

  /**
   * Replaces the key's siblings with their merged value, so that readers need no resolver. Leaves
   * the merge to a later update if one is queued or has already overwritten the value `written`.
   *
   * The call holds its key meanwhile. A later call would otherwise read before the
   * merge writes, and the merged value would survive that call.
   */
  async #mergeSiblings(first: Stored, written: Uint8Array, merge: SiblingMerger): Promise<Stored> {
    let stored = first;
    let ownValue = written;
    const ownValueHasSiblings = ({ values }: Found): boolean =>
      values.length > 1 && values.some((value) => Buffer.compare(value, ownValue) === 0);
    const isLast = (): boolean => !hasLaterUpdate(this.#call);
    for (let round = 1; round < mergeRoundsMax && isLast(); round++) {
      const startedAt = performance.now();
      if (!ownValueHasSiblings(await this.read()) || !isLast()) break;
      await this.backOff(startedAt, true);
      if (!isLast()) break;
      const found = await this.read();
      const merged = isLast() && ownValueHasSiblings(found) ? merge(found) : undefined;
      if (merged === undefined) break;
      stored = await this.write(checkedValue(merged), found);
      ownValue = merged;
    }
    return stored;
  }

  #builtInResolver(): Resolver | undefined {
    const { resolve } = this.#options;
    if (isCustomResolver(resolve)) return undefined;
    if (resolve !== undefined) return builtInResolver(resolve);
    return findBucketResolver(this.#deps.ring(), this.#key.bucket);
  }

  read(reservation?: Reservation): Promise<Found> {
    const { strict, r, resolve } = this.#options;
    const options = { strict, r, resolve, atOwner: this.readsAtOwner, reservation };
    return this.#bucketOrSession.get(this.#key, options, this.#call);
  }

  /**
   * Replaces the values in `found`. Without `expiry`, the value was computed from them, and its expiry
   * is that of the options, or else the key's.
   */
  async write(value: Uint8Array | undefined, found: Found, expiry?: Expiry): Promise<Stored> {
    // A delete has no expiry.
    const { ttlMs, expiresAt } = value === undefined ? {} : (expiry ?? this.defaultExpiry(found));
    const rank =
      expiry === undefined
        ? this.#rankOfChange(found)
        : ({
            role: roleOfSet(value, found.degraded === true),
            isOverwrite: true,
          } as const);
    const keepsExpiry = value !== undefined && expiry === undefined && !this.#setsExpiry;
    const follower = keepsExpiry
      ? ({ followsExpiry: true, ttlRecord: ttlRecordOf(found) } as const)
      : undefined;
    const options = { ...this.#writeOptions(found), ...rank, ttlMs, expiresAt, ...follower };
    return withDegraded(
      await this.#bucketOrSession.put(this.#key, value, options, this.#call),
      found,
    );
  }

  get #setsExpiry(): boolean {
    return this.#options.ttlMs !== undefined || this.#options.expiresAt !== undefined;
  }

  /**
   * Ranks the write against concurrent values. After a degraded read, it must lose to any value that
   * the read missed.
   */
  #rankOfChange(found: Found): Pick<WriteOptions, "role" | "writtenAt"> {
    if (!found.degraded) return { role: "modify" };
    if (this.#isLww)
      return { writtenAt: Math.max(0, ...found.written.map(({ time }) => time)) + 1 };
    return { role: found.values.some(isPnCounter) ? "modify" : "degraded" };
  }

  #writeOptions({ context }: Found): WriteOptions {
    const { w, strict, trace } = this.#options;
    return { w, strict, trace, context, reservationId: this.takeReservationId() };
  }

  /** Call only for a key that has values. Infinity means no expiry. */
  expiresAt(found: Found): number {
    return expiryOf(found, this.#isLww);
  }

  /** The expiry that the options set. Without one, an existing key keeps its expiry time. */
  defaultExpiry(found: Found): Expiry {
    if (this.#setsExpiry || found.values.length === 0) return this.#options;
    const expiresAt = this.expiresAt(found);
    return expiresAt === Number.POSITIVE_INFINITY ? { ttlMs: expiresAt } : { expiresAt };
  }

  backOff(roundStartedAt: number, yields = false): Promise<void> {
    const roundMs = performance.now() - roundStartedAt;
    this.#backoffCount += 1;
    const ms = contentionBackoffMs(roundMs, this.#backoffCount, this.remainingMs());
    return this.#deps.queue.sleep(this.#call, ms, yields);
  }
}

/** Returns a random delay after the `count`th failed round. It is a small share of `availableMs` at most. */
export function contentionBackoffMs(roundMs: number, count: number, availableMs: number): number {
  const ms = roundMs * Math.min(backoffFactorMax, 2 ** count);
  return Math.random() * Math.min(ms, backoffFractionMax * availableMs);
}

export function isFromConsistentKey({ bytes }: Context): boolean {
  return isConsistentContext(decodeUnverifiedContext(bytes));
}

export function isContentionError(error: unknown): boolean {
  if (!isClusterError(error) || error.applied !== "no") return false;
  return error.code === "TOO_MANY_SIBLINGS" || error.code === "CONFLICT";
}

/** Whether the rest of the timeout was too short for a request's wait in a queue or for a lock. */
function isQueueTimeout(error: unknown): error is ClusterError {
  if (!isClusterError(error) || error.applied !== "no") return false;
  return error.code === "OVERLOADED" || reasonOf(error) === "lock-timeout";
}

function versionConflictError(key: Key, cause: ClusterError): ClusterError {
  const problem = "other clients changed the key after every read until the timeout";
  return conflictError(key.bytes, `${problem}; retry, or raise timeoutMs`, { cause });
}

function crdtMergeFor(value: Uint8Array): SiblingMerger | undefined {
  const crdt = crdts.find((type) => type.decode(value) !== undefined);
  if (crdt === undefined) return undefined;
  return ({ values }) => {
    const state = fromSiblings(crdt, values);
    return state === undefined ? undefined : crdt.encode(state);
  };
}

/** Rethrows with `applied: "yes"`, because the update's first write has already succeeded. */
function throwAsApplied(error: unknown): never {
  if (!isClusterError(error)) throw error;
  throw new ClusterError(error.code, error.message, { applied: "yes", cause: error.cause });
}
