/**
 * Chooses how a call changes one key. There are three ways:
 *
 * - At the owner: the key's first owner reads, changes and writes the key, in the order of arrival.
 *   This serves `increment`, `patch`, `expire`, `delete`, and `set` in a consistent bucket.
 * - At the coordinator: a put with `readFirst` makes the node read the context and replace what it
 *   finds. This serves `set` in an ordinary bucket, and takes one round trip.
 * - In the client: a get, then a write (read-then-write.ts). This serves the functions of `modify` and
 *   `update`, a session's `set` and `delete`, and a `set` that contention made the coordinator refuse.
 *
 * Example: two clients call modify(k, n => n + 1) in an ordinary bucket, and both read 5. Each sends 6
 * to the owner, with a digest of its read as the condition. The owner applies the first, and refuses
 * the second with PRECONDITION_FAILED. That client reads 6, calls its function again, and writes 7.
 */

import { dateNow, performance } from "../../../native-free-engine/base/real-timers.ts";
import { checkedQuorum, toWireTtl } from "../../calls/arguments.ts";
import { chooseWrite, type Expiry, replacementOf, wireExpiryOf } from "../../calls/writes.ts";
import { ClusterError, invalidArgument, isClusterError } from "../../errors.ts";
import type { Key } from "../../model/base/key.ts";
import { deadlineMsMin } from "../../model/base/limits.ts";
import { addToDecimal, isPnCounter } from "../../model/updates/counter.ts";
import { readDigestOf } from "../../model/updates/read-digest.ts";
import type { Condition, Update } from "../../model/updates/update.ts";
import type { Found, IncrementOptions, Stored } from "../api.ts";
import type { ClientDeps } from "../client-deps.ts";
import { checkedCondition, checkedContext } from "../convert/input.ts";
import { conflictError, counterError } from "../convert/key-errors.ts";
import { keyOfName } from "../convert/key-names.ts";
import type { Outcome } from "../keys/degraded.ts";
import type { ReadWriter, UpdateResult } from "../keys/key-requests.ts";
import type { QueuedCall } from "../queue/queued-call.ts";
import type { RerunQueues } from "../queue/rerun-queues.ts";
import type { ClientWatches } from "../watch/watch.ts";
import {
  type ChangeFunction,
  isContentionError,
  isFromConsistentKey,
  ReadThenWrite,
} from "./read-then-write.ts";

export interface UpdateDeps extends ClientDeps {
  readonly watches: ClientWatches;
  readonly reruns: RerunQueues;
  /** Returns false if the client's wall clock is too far from that of the nodes for `readFirst`. */
  checkClock(): boolean;
  /** The clock by which values expire. Default: the real one. */
  readonly wallTime?: (() => number) | undefined;
}

/** What all calls through one bucket handle share. */
export interface UpdateTarget {
  readonly deps: UpdateDeps;
  readonly bucket: string;
  readonly requests: ReadWriter;
  /** The session that must record the writes, if any. */
  readonly session: object | undefined;
}

/** Only the result of a delete has `existed`. */
export type Overwritten = Stored & { readonly existed?: boolean };

/** One running call that changes a key. Its attempts share the call's timeout. */
export class KeyUpdate {
  readonly #call: QueuedCall;
  readonly #deps: UpdateDeps;
  readonly #bucketOrSession: ReadWriter;
  readonly #key: Key;
  readonly #options: IncrementOptions;
  readonly #inClient: ReadThenWrite;

  constructor(
    { deps, bucket, requests }: UpdateTarget,
    call: QueuedCall,
    options: IncrementOptions,
    name: string = call.keyName,
  ) {
    this.#call = call;
    this.#deps = deps;
    this.#bucketOrSession = requests;
    this.#key = keyOfName(bucket, name);
    this.#options = options;
    this.#inClient = new ReadThenWrite(deps, requests, this.#key, options, call);
  }

  /**
   * Writes the result of `change` if the key is unchanged, and otherwise calls it again. Writes
   * nothing if `isSkipped` returns true after `change`.
   */
  modify(change: ChangeFunction, isSkipped: () => boolean): Promise<Pick<Stored, "degraded">> {
    return this.#inClient.run(async (found, value) => {
      const stored = isSkipped() ? undefined : await this.#writeIfUnchanged(value, found);
      return { degraded: found.degraded || stored?.degraded };
    }, change);
  }

  /** Like `modify`, but returns the write's result. Writes nothing if `change` returns undefined. */
  rewrite(change: ChangeFunction): Promise<Stored | undefined> {
    return this.#inClient.run(
      async (found, value) => value && this.#writeIfUnchanged(value, found),
      change,
    );
  }

  /** In a consistent bucket, the context is the condition. In an ordinary one, a digest of the read is. */
  async #writeIfUnchanged(value: Uint8Array | undefined, found: Found): Promise<Stored> {
    if (isFromConsistentKey(found.context)) return this.#inClient.write(value, found);
    const condition = { kind: "unchanged", digest: readDigestOf(found) } as const;
    const expiry = value === undefined ? {} : this.#inClient.defaultExpiry(found);
    // Later rounds read at the owner. Another node may disagree with it for a long time, for example
    // about whether a value has expired, and the condition would then keep failing.
    this.#inClient.readsAtOwner = true;
    const { stored } = await this.#applyAtOwner(replacementOf(value, expiry, condition)).catch(
      (error) => throwUncertainAsConflict(this.#key, error),
    );
    return stored;
  }

  /** Writes the result of `change`, and merges any new siblings. */
  run(change: ChangeFunction): Promise<Stored> {
    return this.#inClient.changeAndMerge(change);
  }

  /** Returns the new total. */
  increment(by: number): Promise<Outcome<number>> {
    return this.#increment(by).catch(throwWrongTypeAsInvalidArgument);
  }

  async #increment(by: number): Promise<Outcome<number>> {
    const { context } = this.#options;
    if (
      context &&
      (this.#bucketOrSession.isConsistent || isFromConsistentKey(checkedContext(context)!))
    )
      return { value: await this.#incrementIfUnchanged(by) };
    const { count, stored } = await this.#applyAtOwner(incrementOf(by, this.#options));
    return { value: count, degraded: stored.degraded };
  }

  /** `fields` is a JSON object. */
  async patch(fields: Uint8Array): Promise<Stored> {
    return (await this.#applyAtOwner(patchOf(fields, this.#options))).stored;
  }

  /** Reads the key at the owner that applies its updates. Another replica may lack the latest ones. */
  readAtOwner(): Promise<Found> {
    if (!this.#bucketOrSession.isConsistent) this.#inClient.readsAtOwner = true;
    return this.#inClient.read();
  }

  get hasTimedOut(): boolean {
    return this.#inClient.remainingMs() <= deadlineMsMin;
  }

  /** Increments a consistent key that is still at the version of the `context` option. */
  #incrementIfUnchanged(by: number): Promise<number> {
    return this.#inClient.run(async (found) => {
      const sum = addToDecimal(found.values, by);
      if (sum.kind === "failed" && sum.code === "WRONG_TYPE")
        throw counterError(this.#key.bytes, found.values);
      if (sum.kind === "failed") throw invalidArgument(sum.message);
      const { initialTtlMs: ttlMs } = this.#options;
      const isCreated = found.values.length === 0 && ttlMs !== undefined;
      await this.#inClient.write(sum.value, found, isCreated ? { ttlMs } : undefined);
      return sum.count;
    });
  }

  /** Replaces the key's values and expiry. */
  async overwrite(
    value: Uint8Array | undefined,
    expiry: Expiry,
    condition?: Condition,
  ): Promise<Overwritten> {
    const resultOf = (stored: Stored, existed: boolean): Overwritten =>
      value === undefined ? { ...stored, existed } : stored;
    const atOwner = async (): Promise<Overwritten> => {
      const { stored, count } = await this.#applyAtOwner(replacementOf(value, expiry, condition));
      return resultOf(stored, count > 0);
    };
    const choice = chooseWrite({
      isDelete: value === undefined,
      hasCondition: condition !== undefined,
      isConsistent: this.#bucketOrSession.isConsistent,
      mayReadAtNode: this.#bucketOrSession.mayReadAtNode,
    });
    if (choice === "update" || choice === "queued-delete") return atOwner();
    // A delete always reads first. A retry with `readFirst` may supersede nothing, and would then
    // report success without deleting.
    const isSet = choice === "set" && value !== undefined;
    // If the client's clock is wrong, a retried set with `readFirst` replaces only counters, so the
    // client reads first then too.
    const hasWrongClock = isSet && !this.#deps.checkClock();
    const stored = isSet && !hasWrongClock && (await this.#trySetAtNode(value, expiry));
    if (stored) return stored;
    return this.#inClient.run(async (found) => {
      if (!found.values.some(isPnCounter))
        return resultOf(await this.#inClient.write(value, found, expiry), found.values.length > 0);
      // Outside the owner's queue, a concurrent increment would keep all the earlier counts. Only a
      // node can bypass an owner that does not answer.
      const mayUseNode = hasWrongClock && found.values.every(isPnCounter);
      return (mayUseNode && (await this.#trySetAtNode(value, expiry))) || atOwner();
    });
  }

  /** Leaves the read to the node. Returns undefined if no attempt was applied because of contention. */
  #trySetAtNode(value: Uint8Array, { ttlMs, expiresAt }: Expiry): Promise<Stored | undefined> {
    const { r, w, strict, trace } = this.#options;
    const readFirst = { r: checkedQuorum("r", r) };
    const options = { readFirst, isOverwrite: true, w, strict, trace, ttlMs, expiresAt };
    return this.#bucketOrSession
      .put(this.#key, value, options, this.#call)
      .catch((error: unknown) => (isContentionError(error) ? undefined : Promise.reject(error)));
  }

  /** Gives the key a new TTL. Returns false if the key is absent. */
  async expire(ttlMs: number): Promise<Outcome<boolean>> {
    const update = { kind: "expire", ttlMs: toWireTtl(ttlMs)! } as const;
    const { count, stored } = await this.#applyAtOwner(update);
    return { value: count > 0, degraded: stored.degraded };
  }

  /** Starts again after a contention error, as `ReadThenWrite.run` does. */
  async #applyAtOwner(update: Update): Promise<UpdateResult> {
    for (;;) {
      const startedAt = performance.now();
      const reservationId = this.#inClient.takeReservationId();
      const options =
        reservationId === undefined ? this.#options : { ...this.#options, reservationId };
      try {
        return await this.#bucketOrSession.update(this.#key, update, options, this.#call);
      } catch (error) {
        // An increment's CONFLICT is about the stored values, and would only recur.
        const isFinal = update.kind === "increment" && isClusterError(error, "CONFLICT");
        if (isFinal || !isContentionError(error) || this.hasTimedOut) throw error;
      }
      await this.#inClient.backOff(startedAt);
    }
  }

  /** Returns the ms until the key expires, or undefined if it is absent. */
  async readTtl(): Promise<Outcome<number | undefined>> {
    const found = await this.#inClient.read();
    const expiresAt = found.values.length === 0 ? undefined : this.#inClient.expiresAt(found);
    // The node's clock decides expiry. Report at least 1 ms even if the client's clock is ahead.
    const { wallTime = dateNow } = this.#deps;
    const value = expiresAt === undefined ? undefined : Math.max(1, expiresAt - wallTime());
    return { value, degraded: found.degraded };
  }
}

export function incrementOf(by: number, options: IncrementOptions): Update {
  const initialTtlMs = toWireTtl(options.initialTtlMs);
  const { ttlMs, expiresAt } = wireExpiryOf(options);
  return { kind: "increment", by, initialTtlMs, ttlMs, expiresAt };
}

export function patchOf(fields: Uint8Array, options: IncrementOptions): Update {
  const initialTtlMs = toWireTtl(options.initialTtlMs);
  const [condition, { ttlMs, expiresAt }] = [checkedCondition(options), wireExpiryOf(options)];
  return { kind: "patch", fields, condition, initialTtlMs, ttlMs, expiresAt };
}

/** The function must not run again if an earlier attempt may have stored its result. */
function throwUncertainAsConflict(key: Key, cause: unknown): never {
  if (!isClusterError(cause, "PRECONDITION_FAILED") || cause.applied === "no") throw cause;
  const problem = "the key has changed, and an earlier attempt of this write may be stored";
  throw conflictError(key.bytes, `${problem}; read the key`, { applied: "maybe", cause });
}

/** `increment` reports a value that is no counter as INVALID_ARGUMENT, with the node's error as the cause. */
function throwWrongTypeAsInvalidArgument(cause: unknown): never {
  if (!isClusterError(cause, "WRONG_TYPE")) throw cause;
  throw new ClusterError("INVALID_ARGUMENT", cause.message, { cause });
}
