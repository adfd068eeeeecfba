/** Read-modify-write of one key. It runs at the key's owner if possible, or else in the client. */

import { dateNow, performance } from "../../native-free-engine/base/real-timers.ts";
import { type Key, toMapKey } from "../core/base/key.ts";
import { deadlineMsMin, ttlMsMax } from "../core/base/limits.ts";
import { type Crdt, fromSiblings } from "../core/crdt/crdt.ts";
import { pnCounter } from "../core/crdt/pn-counter.ts";
import { decodeUnverifiedContext } from "../core/protocol/signed-context.ts";
import { supports } from "../core/ring/features.ts";
import { addToDecimal, isPnCounter } from "../core/updates/counter.ts";
import { readDigestOf } from "../core/updates/read-digest.ts";
import type { Condition, Update } from "../core/updates/update.ts";
import {
  formatKeyVersion,
  isBallot,
  isConsistentContext,
  noBallot,
} from "../core/versions/ballots.ts";
import { isLaterWrite } from "../core/versions/last-write-wins.ts";
import { ClusterError, invalidArgument, isClusterError } from "../errors.ts";
import type { BytesInput, Found, IncrementOptions, PutOptions, Stored } from "./api.ts";
import type { Context } from "./context.ts";
import { gSet } from "./crdt/g-set.ts";
import { orSet } from "./crdt/or-set.ts";
import type { Incrementer } from "./increment.ts";
import {
  checkedContext,
  checkedQuorum,
  checkedSignal,
  checkedTimeout,
  checkedValue,
  deadlineAfter,
  toWireTtl,
} from "./input.ts";
import {
  type ReadWriter,
  requireFeature,
  type UpdateResult,
  type WriteOptions,
  wireExpiryOf,
} from "./key-requests.ts";
import { builtInResolver, isCustomResolver, lww, type Resolver } from "./resolvers.ts";
import { expiryOf, findBucketResolver, withDegraded, writtenValues } from "./results.ts";
import { scanForKey } from "./scan.ts";
import type { ClientDeps } from "./scan-pages.ts";
import type { QueuedUpdate, UpdateQueue } from "./update-queue.ts";

/** Maximum read-merge-write rounds of one update while other clients keep creating siblings. */
const mergeRoundsMax = 16;
/** Maximum random backoff, as a multiple of the duration of the last read-write round. */
const backoffFactorMax = 32;
/** A backoff takes at most this fraction of the remaining time, so older calls retry sooner. */
const backoffFractionMax = 1 / 8;
/** A longer round has waited for an election or a move, and says little about the next one. */
const usualRoundMsMax = 500;

const crdts: readonly Crdt<unknown>[] = [pnCounter, gSet, orSet];

export interface UpdateDeps extends ClientDeps {
  readonly updateQueue: UpdateQueue;
  readonly incrementer: Incrementer;
}

/** A key's new value. Undefined deletes the key. */
type NewValue = BytesInput | undefined;
type ChangeFunction = (found: Found) => NewValue | Promise<NewValue>;
/** Merges siblings without reapplying the update. Returns undefined if they cannot be merged. */
type SiblingMerger = (found: Found) => Uint8Array | undefined;
type Expiry = Pick<PutOptions, "ttlMs" | "expiresAt">;

/** Reads a key, applies the caller's change, writes the result and merges any new siblings. */
export class KeyUpdate {
  /** The bucket name and key as one string, used to look up the client's per-key state. */
  readonly name: string;
  readonly #deps: UpdateDeps;
  readonly #bucketOrSession: ReadWriter;
  readonly #key: Key;
  readonly #options: IncrementOptions;
  #remainingMs: () => number;
  #backoffCount = 0;
  #readsAtOwner: true | undefined;

  constructor(deps: UpdateDeps, target: ReadWriter, key: Key, options: IncrementOptions) {
    this.name = toMapKey(key);
    this.#deps = deps;
    this.#bucketOrSession = target;
    this.#key = key;
    this.#options = { ...options };
    this.#remainingMs = deadlineAfter(checkedTimeout(options.timeoutMs, deps.timeoutMs));
  }

  /** Whether this update uses the last-write-wins resolver, which keeps only one sibling. */
  get isLww(): boolean {
    return this.#builtInResolver() === lww && !this.#bucketOrSession.isConsistent;
  }

  /** This update's entry for the per-key queue. */
  queueEntry(): QueuedUpdate {
    const signal = checkedSignal(this.#options.signal);
    return { name: this.name, waitMs: this.#remainingMs(), signal };
  }

  /** Writes the result of `change` if the key is unchanged, and otherwise calls it again. */
  async modify(change: ChangeFunction): Promise<void> {
    await this.#deps.updateQueue.run(this.queueEntry(), () =>
      this.#readThenWrite((found, value) => this.#writeIfUnchanged(value, found), change),
    );
  }

  /** In a consistent bucket, the context is the condition. Below protocol 4, there is no other. */
  async #writeIfUnchanged(value: Uint8Array | undefined, found: Found): Promise<Stored> {
    if (!supports(this.#deps.ring(), "ownerSets") || isFromConsistentKey(found.context))
      return this.#write(value, found);
    const condition = { kind: "unchanged", digest: readDigestOf(found) } as const;
    const expiry = value === undefined ? {} : await this.#defaultExpiry(found);
    // Another node may disagree with the owner for long, for example about whether a value expired.
    this.#readsAtOwner = true;
    const { stored } = await this.#applyAtOwner(replacementOf(value, expiry, condition)).catch(
      throwUncertainAsConflict,
    );
    return stored;
  }

  /** Writes the result of `change`, and merges any new siblings. */
  async run(change: ChangeFunction): Promise<Stored> {
    const entry = this.queueEntry();
    return this.#deps.updateQueue.run(entry, () => this.#changeAndMerge(entry, change));
  }

  /** Returns the new total. `entry` must be at the head of the key's queue. */
  async increment(entry: QueuedUpdate, by: number): Promise<number> {
    const ring = this.#deps.ring();
    const initialTtlMs = toWireTtl(this.#options.initialTtlMs);
    if (initialTtlMs !== undefined) requireFeature(ring, "ownerUpdates", "initialTtlMs");
    const { context } = this.#options;
    if (
      context &&
      (this.#bucketOrSession.isConsistent || isFromConsistentKey(checkedContext(context)!))
    )
      return this.#incrementIfUnchanged(by);
    if (supports(ring, "ownerUpdates")) {
      const update = {
        kind: "increment",
        by,
        initialTtlMs,
        ...wireExpiryOf(this.#options),
      } as const;
      return (await this.#applyAtOwner(update).catch(throwWrongTypeAsInvalidArgument)).count;
    }
    let counter = pnCounter.empty;
    await this.#changeAndMerge(entry, ({ values }) => {
      counter = this.#deps.incrementer.add(this.name, values, by);
      return pnCounter.encode(counter);
    });
    return pnCounter.value(counter);
  }

  /** Increments a consistent key that is still at the version of the `context` option. */
  #incrementIfUnchanged(by: number): Promise<number> {
    return this.#readThenWrite(async (found) => {
      const sum = addToDecimal(found.values, by);
      if (sum.kind === "failed") throw invalidArgument(sum.message);
      const { initialTtlMs: ttlMs } = this.#options;
      const isCreated = found.values.length === 0 && ttlMs !== undefined;
      await this.#write(sum.value, found, isCreated ? { ttlMs } : undefined);
      return sum.count;
    });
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

  async #changeAndMerge(entry: QueuedUpdate, change: ChangeFunction): Promise<Stored> {
    const { stored, value } = await this.#readThenWrite(
      async (found, value) => ({ stored: await this.#write(value, found), value }),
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
      return this.#repeatUntilNoSiblings(stored, change).catch(throwAsApplied);
    // Ignore a failure to merge siblings. The change is already stored, and an error could make
    // the caller apply it twice.
    return this.#mergeSiblings(entry, stored, value, merge).catch(() => stored);
  }

  /** Replaces the key's values and expiry. The caller must be at the head of the key's queue. */
  async overwrite(
    value: Uint8Array | undefined,
    expiry: Expiry,
    condition?: Condition,
  ): Promise<Stored> {
    const ring = this.#deps.ring();
    if (condition !== undefined) requireFeature(ring, "ownerUpdates", "a conditional write");
    const atOwner = async (): Promise<Stored> =>
      (await this.#applyAtOwner(replacementOf(value, expiry, condition))).stored;
    const isQueued =
      value === undefined ? this.#mayReplaceAtOwner : this.#bucketOrSession.isConsistent;
    if (condition !== undefined || isQueued) return atOwner();
    // A delete always reads first. A retry with `readFirst` may supersede nothing, and would then
    // report success without deleting.
    if (value !== undefined && this.#bucketOrSession.supportsReadFirst) {
      const { r, w, strict, trace, signal } = this.#options;
      const { ttlMs, expiresAt } = expiry;
      const readFirst = { r: checkedQuorum("r", r) };
      const timeoutMs = this.#remainingMs();
      const options = { readFirst, w, strict, trace, signal, timeoutMs, ttlMs, expiresAt };
      try {
        return await this.#bucketOrSession.put(this.#key, value, options);
      } catch (error) {
        // After a contention error no attempt was applied, so a new operation is safe.
        if (!isContentionError(error)) throw error;
      }
    }
    // Outside the owner's queue, a concurrent increment would keep all the earlier counts.
    return this.#readThenWrite((found) =>
      found.values.some(isPnCounter) && supports(ring, "ownerSets")
        ? atOwner()
        : this.#write(value, found, expiry),
    );
  }

  /** Rewrites the key's values with a new TTL. Returns false if the key is absent. */
  async expire(ttlMs: number): Promise<boolean> {
    const rewrite = async (found: Found) => {
      const values = distinctValuesOldestFirst(found);
      if (values.length === 0) return undefined;
      const value = values.at(-1)!;
      const options: WriteOptions = {
        ...this.#writeOptions(found),
        writtenAt: this.#timestampToKeep(found),
      };
      const expiresAt = dateNow() + ttlMs;
      const siblings = values.map((value) => ({ value, expiresAt }));
      const stored =
        values.length === 1
          ? await this.#bucketOrSession.put(this.#key, value, { ...options, ttlMs })
          : await this.#bucketOrSession.putSiblings(this.#key.bytes, siblings, options);
      return { value, stored };
    };
    const entry = this.queueEntry();
    return this.#deps.updateQueue.run(entry, async () => {
      if (this.#mayReplaceAtOwner)
        return (await this.#applyAtOwner({ kind: "expire", ttlMs: toWireTtl(ttlMs)! })).count > 0;
      const written = await this.#readThenWrite(rewrite);
      if (written === undefined) return false;
      if (this.isLww) return true;
      // Clients that change the TTL concurrently each write a copy of the value, so merge the
      // copies. Ignore a failure to merge, because the new TTL is already stored.
      await this.#mergeSiblings(entry, written.stored, written.value, mergeIdenticalValues).catch(
        () => undefined,
      );
      return true;
    });
  }

  /** In an ordinary bucket, the owner's read can miss a write that a session has seen. */
  get #mayReplaceAtOwner(): boolean {
    const { supportsReadFirst, isConsistent } = this.#bucketOrSession;
    return supports(this.#deps.ring(), "ownerUpdates") && (supportsReadFirst || isConsistent);
  }

  /** Starts again after a contention error, as `#readThenWrite` does. */
  async #applyAtOwner(update: Update): Promise<UpdateResult> {
    const { r, w, strict, trace, signal } = this.#options;
    for (;;) {
      const startedAt = performance.now();
      const options = { r, w, strict, trace, signal, timeoutMs: this.#remainingMs() };
      try {
        return await this.#bucketOrSession.update(this.#key, update, options);
      } catch (error) {
        // An increment's CONFLICT is about the stored values, and would only recur.
        const isFinal = update.kind === "increment" && isClusterError(error, "CONFLICT");
        if (isFinal || !isContentionError(error) || this.#remainingMs() <= deadlineMsMin)
          throw error;
      }
      await this.#backOff(startedAt);
    }
  }

  /**
   * Under last-write-wins, `expire` keeps the winner's timestamp. With a new timestamp, the
   * rewritten value would hide a value that another client wrote after the read.
   */
  #timestampToKeep({ written }: Found): number | undefined {
    if (!this.isLww || !supports(this.#deps.ring(), "explicitTimes")) return undefined;
    return Math.max(...written.map(({ time }) => time));
  }

  /** Returns the ms until the key expires, or undefined if it is absent. */
  async readTtl(): Promise<number | undefined> {
    const found = await this.#read();
    const expiresAt = found.values.length === 0 ? undefined : await this.#expiresAt(found);
    // The node's clock decides expiry. Report at least 1 ms even if the client's clock is ahead.
    return expiresAt === undefined ? undefined : Math.max(1, expiresAt - dateNow());
  }

  async #applyChange(change: ChangeFunction, found: Found): Promise<Uint8Array | undefined> {
    const remainingMs = this.#remainingMs();
    const value = await change(found);
    // Time spent in the caller's function does not count towards the timeout.
    this.#remainingMs = deadlineAfter(remainingMs);
    return value === undefined ? undefined : checkedValue(value);
  }

  /** Reads the key and calls `write`. Starts again after a contention error or a version conflict. */
  async #readThenWrite<T>(
    write: (found: Found, changed: Uint8Array | undefined) => Promise<T>,
    change?: ChangeFunction,
  ): Promise<T> {
    for (;;) {
      const startedAt = performance.now();
      const found = await this.#read();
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
          if (this.#remainingMs() <= marginMs) throw versionConflictError(error);
        } else if (!isContentionError(error) || this.#remainingMs() <= deadlineMsMin) throw error;
      }
      await this.#backOff(startedAt);
    }
  }

  async #repeatUntilNoSiblings(first: Stored, change: ChangeFunction): Promise<Stored> {
    let stored = first;
    let found = await this.#read();
    for (let writes = 1; found.values.length > 1; writes++) {
      if (writes === mergeRoundsMax) {
        const problem = `other clients created siblings after each of ${mergeRoundsMax} merges`;
        throw new ClusterError("CONFLICT", `${problem}; retry later, or use a resolver`);
      }
      const startedAt = performance.now();
      stored = await this.#write(await this.#applyChange(change, found), found);
      found = await this.#read();
      if (found.values.length < 2) break;
      await this.#backOff(startedAt);
      found = await this.#read();
    }
    return { ...stored, context: found.context };
  }

  /**
   * Replaces the key's siblings with their merged value, so that readers need no resolver. Leaves
   * the merge to a later update if one is queued or has already overwritten the value `written`.
   *
   * `entry` must be at the head of the key's queue. A later call would otherwise read before the
   * merge writes, and the merged value would survive that call.
   */
  async #mergeSiblings(
    entry: QueuedUpdate,
    first: Stored,
    written: Uint8Array,
    merge: SiblingMerger,
  ): Promise<Stored> {
    let stored = first;
    let ownValue = written;
    const ownValueHasSiblings = ({ values }: Found): boolean =>
      values.length > 1 && values.some((value) => Buffer.compare(value, ownValue) === 0);
    const { updateQueue } = this.#deps;
    const isLast = (): boolean => updateQueue.lastQueued(this.name) === entry;
    for (let round = 1; round < mergeRoundsMax && isLast(); round++) {
      const startedAt = performance.now();
      if (!ownValueHasSiblings(await this.#read()) || !isLast()) break;
      await this.#backOff(startedAt, updateQueue.nextQueued(this.name));
      if (!isLast()) break;
      const found = await this.#read();
      const merged = isLast() && ownValueHasSiblings(found) ? merge(found) : undefined;
      if (merged === undefined) break;
      stored = await this.#write(checkedValue(merged), found);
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

  #read(): Promise<Found> {
    const { signal, strict, r, resolve } = this.#options;
    const atOwner = this.#readsAtOwner;
    const options = { signal, strict, r, resolve, atOwner, timeoutMs: this.#remainingMs() };
    return this.#bucketOrSession.get(this.#key.bytes, options);
  }

  /** Replaces the values in `found`. The default expiry is that of the options, or else the key's. */
  async #write(value: Uint8Array | undefined, found: Found, expiry?: Expiry): Promise<Stored> {
    // A delete has no expiry.
    const { ttlMs, expiresAt } =
      value === undefined ? {} : (expiry ?? (await this.#defaultExpiry(found)));
    const options = { ...this.#writeOptions(found), ttlMs, expiresAt };
    return withDegraded(await this.#bucketOrSession.put(this.#key, value, options), found);
  }

  #writeOptions({ context }: Found): PutOptions {
    const { w, strict, trace, signal } = this.#options;
    return { w, strict, trace, signal, context, timeoutMs: this.#remainingMs() };
  }

  async #expiresAt(found: Found): Promise<number | undefined> {
    // Under cluster protocol 1, `get` returns no expiry times. Read them with a scan instead.
    const source = found.expiries
      ? found
      : await scanForKey(this.#deps, this.#key, this.#remainingMs, this.#options.signal);
    return source && expiryOf(source, this.isLww);
  }

  async #defaultExpiry(found: Found): Promise<Expiry> {
    const setsExpiry = this.#options.ttlMs !== undefined || this.#options.expiresAt !== undefined;
    if (setsExpiry || found.values.length === 0) return this.#options;
    const ring = this.#deps.ring();
    const expiresAt = await this.#expiresAt(found).catch(throwExpiryLookupError);
    if (expiresAt === undefined) {
      const problem = "the key expired, was deleted or has not reached its owners yet";
      throw new ClusterError("CONFLICT", `${problem}; retry the update, or pass ttlMs`);
    }
    if (expiresAt === Number.POSITIVE_INFINITY) return { ttlMs: expiresAt };
    if (supports(ring, "explicitTimes")) return { expiresAt };
    return { ttlMs: Math.min(ttlMsMax, Math.max(1, expiresAt - dateNow())) };
  }

  #backOff(roundStartedAt: number, wakeUp?: Promise<void>): Promise<void> {
    const roundMs = performance.now() - roundStartedAt;
    this.#backoffCount += 1;
    const ms = roundMs * Math.min(backoffFactorMax, 2 ** this.#backoffCount);
    return this.#deps.updateQueue.sleep(
      Math.random() * Math.min(ms, backoffFractionMax * this.#remainingMs()),
      this.#options.signal,
      wakeUp,
    );
  }
}

function replacementOf(
  value: Uint8Array | undefined,
  expiry: Expiry,
  condition: Condition | undefined,
): Update {
  if (value === undefined) return { kind: "delete", condition };
  return { kind: "set", value, condition, ...wireExpiryOf(expiry) };
}

function isFromConsistentKey({ bytes }: Context): boolean {
  return isConsistentContext(decodeUnverifiedContext(bytes));
}

/** The function must not run again if an earlier attempt may have stored its result. */
function throwUncertainAsConflict(cause: unknown): never {
  if (!isClusterError(cause, "PRECONDITION_FAILED") || cause.applied === "no") throw cause;
  const problem = "the key has changed, and an earlier attempt of this write may be stored";
  throw new ClusterError("CONFLICT", `${problem}; read the key`, { applied: "maybe", cause });
}

function isContentionError(error: unknown): boolean {
  if (!isClusterError(error) || error.applied !== "no") return false;
  return error.code === "TOO_MANY_SIBLINGS" || error.code === "CONFLICT";
}

function versionConflictError(cause: ClusterError): ClusterError {
  const problem = "other clients changed the key after every read until the timeout";
  return new ClusterError("CONFLICT", `${problem}; retry, or raise timeoutMs`, { cause });
}

/** Releases before 0.3.0 reject an increment of another type of value with INVALID_ARGUMENT. */
function throwWrongTypeAsInvalidArgument(error: unknown): never {
  throw isClusterError(error, "WRONG_TYPE") ? invalidArgument(error.message) : error;
}

/** Keeps the newest of identical values, so the last-write-wins winner comes last. */
function distinctValuesOldestFirst(found: Found): Uint8Array[] {
  const values = [...writtenValues(found)]
    .sort((a, b) => Number(isLaterWrite(a, b)) - Number(isLaterWrite(b, a)))
    .map(({ value }) => value);
  return values.filter(
    (value, i) => !values.some((other, j) => j > i && Buffer.compare(value, other) === 0),
  );
}

function mergeIdenticalValues(found: Found): Uint8Array | undefined {
  const values = distinctValuesOldestFirst(found);
  return values.length === 1 ? values[0] : undefined;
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

function throwExpiryLookupError(cause: unknown): never {
  if (!isClusterError(cause)) throw cause;
  const problem = `cannot read the key's expiry from a 0.1.0 node: ${cause.message}`;
  throw new ClusterError(cause.code, `${problem}; pass ttlMs`, { applied: "no", cause });
}
