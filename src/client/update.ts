/** Read-modify-write of one key. `Bucket.update` documents the guarantees. */

import type { Key } from "../core/base/key.ts";
import { deadlineMsMin, ttlMsMax } from "../core/base/limits.ts";
import { clusterProtocolOf } from "../core/ring/ring-state.ts";
import { isLaterWrite } from "../core/versions/last-write-wins.ts";
import { ClusterError, isClusterError } from "../errors.ts";
import type { Bucket, BytesInput, Found, GetOptions, PutOptions, Stored } from "./api.ts";
import { type Crdt, fromSiblings } from "./crdt/crdt.ts";
import { gSet } from "./crdt/g-set.ts";
import { orSet } from "./crdt/or-set.ts";
import { pnCounter } from "./crdt/pn-counter.ts";
import {
  checkedSignal,
  checkedTimeout,
  checkedValue,
  checkOptions,
  deadlineAfter,
} from "./input.ts";
import { lww, type Resolver } from "./resolvers.ts";
import { findBucketResolver, mergedValues, writtenValues } from "./results.ts";
import { type ClientDeps, scanForKey } from "./scan.ts";
import type { UpdateQueue } from "./update-queue.ts";

/** Maximum read-merge-write rounds of one update while other clients keep creating siblings. */
const mergeRoundsMax = 16;
/** Maximum random backoff, as a multiple of the duration of the last read-write round. */
const backoffFactorMax = 32;

const crdts: readonly Crdt<unknown>[] = [pnCounter, gSet, orSet];

export interface UpdateDeps extends ClientDeps {
  readonly updateQueue: UpdateQueue;
}

/** The bucket or session that performs the reads and writes of an update. */
export type ReadWriter = Pick<Bucket, "get" | "put">;
type ChangeFunction = (values: Uint8Array[]) => BytesInput;
/** Merges siblings without reapplying the update. Returns undefined if they cannot be merged. */
type SiblingMerger = (found: Found) => Uint8Array | undefined;
type Expiry = Pick<PutOptions, "ttlMs" | "expiresAt">;

/** Reads a key, applies the caller's change, writes the result and merges any new siblings. */
export class Update {
  /** The bucket name and key as one string, used to look up the client's per-key state. */
  readonly name: string;
  readonly #deps: UpdateDeps;
  readonly #bucketOrSession: ReadWriter;
  readonly #key: Key;
  readonly #options: GetOptions & PutOptions;
  readonly #remainingMs: () => number;
  #backoffCount = 0;

  constructor(deps: UpdateDeps, target: ReadWriter, key: Key, options: GetOptions & PutOptions) {
    checkOptions("update", options);
    this.name = `${key.bucket}\0${Buffer.from(key.bytes).toString("latin1")}`;
    this.#deps = deps;
    this.#bucketOrSession = target;
    this.#key = key;
    this.#options = options;
    this.#remainingMs = deadlineAfter(checkedTimeout(options.timeoutMs, deps.timeoutMs));
  }

  /** Whether this update uses the last-write-wins resolver, which keeps only one sibling. */
  get isLww(): boolean {
    return this.#bucketResolver() === lww;
  }

  get hasCustomResolver(): boolean {
    return this.#options.resolve !== undefined;
  }

  async run(change: ChangeFunction): Promise<Stored> {
    const { resolve, signal } = this.#options;
    const queued = { name: this.name, waitMs: this.#remainingMs(), signal: checkedSignal(signal) };
    const { stored, value, merge } = await this.#deps.updateQueue.run(queued, async () => {
      const { stored, value } = await this.#readModifyWrite(change);
      // If the bucket's resolver accepts this value's format (JSON arrays for `union`, for
      // example), reads will merge any siblings, so the update is complete.
      if (this.#bucketResolver()?.([{ value, time: 0, actor: "" }])) return { stored, value };
      const merge = resolve === undefined ? crdtMergeFor(value) : (found: Found) => found.value;
      if (merge !== undefined) return { stored, value, merge };
      const last = await this.#repeatUntilNoSiblings(stored, change).catch(throwAsApplied);
      return { stored: last, value };
    });
    // Ignore a failure to merge siblings. The change is already stored, and an error could make the
    // caller apply it twice.
    return merge ? this.#mergeSiblings(stored, value, merge).catch(() => stored) : stored;
  }

  /** Reads, changes and writes the value. Starts again after TOO_MANY_SIBLINGS or CONFLICT. */
  async #readModifyWrite(
    change: ChangeFunction,
  ): Promise<{ readonly stored: Stored; readonly value: Uint8Array }> {
    for (;;) {
      const startedAt = performance.now();
      const found = await this.#read();
      const value = checkedValue(change([...mergedValues(found)]));
      try {
        return { stored: await this.#write(value, found), value };
      } catch (error) {
        if (!isContentionError(error) || this.#remainingMs() <= deadlineMsMin) throw error;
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
      stored = await this.#write(change([...mergedValues(found)]), found);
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
   */
  async #mergeSiblings(first: Stored, written: Uint8Array, merge: SiblingMerger): Promise<Stored> {
    let stored = first;
    let ownValue = written;
    const ownValueHasSiblings = ({ values }: Found): boolean =>
      values.length > 1 && values.some((value) => Buffer.compare(value, ownValue) === 0);
    for (
      let round = 1;
      round < mergeRoundsMax && !this.#deps.updateQueue.isBusy(this.name);
      round++
    ) {
      const startedAt = performance.now();
      if (!ownValueHasSiblings(await this.#read())) break;
      await this.#backOff(startedAt);
      const found = await this.#read();
      const merged = ownValueHasSiblings(found) ? merge(found) : undefined;
      if (merged === undefined) break;
      stored = await this.#write(merged, found);
      ownValue = merged;
    }
    return stored;
  }

  #bucketResolver(): Resolver | undefined {
    if (this.hasCustomResolver) return undefined;
    return findBucketResolver(this.#deps.ring(), this.#key.bucket);
  }

  #read(): Promise<Found> {
    const { resolve } = this.#options;
    const options = { ...readOptions(this.#options), resolve, timeoutMs: this.#remainingMs() };
    return this.#bucketOrSession.get(this.#key.bytes, options);
  }

  async #write(value: BytesInput, found: Found): Promise<Stored> {
    const { resolve: _resolve, r: _r, ...options } = this.#options;
    const setsExpiry = options.ttlMs !== undefined || options.expiresAt !== undefined;
    const expiry = setsExpiry || found.values.length === 0 ? {} : await this.#existingExpiry(found);
    const { context } = found;
    const timeoutMs = this.#remainingMs();
    return this.#bucketOrSession.put(this.#key.bytes, value, {
      ...options,
      ...expiry,
      context,
      timeoutMs,
    });
  }

  async #existingExpiry(found: Found): Promise<Expiry> {
    const { signal } = this.#options;
    const ring = this.#deps.ring();
    // Under cluster protocol 1, `get` returns no expiry times. Read them with a scan instead.
    const source = found.expiries
      ? found
      : await scanForKey(this.#deps, this.#key, this.#remainingMs, signal).catch(
          throwExpiryLookupError,
        );
    if (source === undefined) {
      const problem = "the key expired, was deleted or has not reached its owners yet";
      throw new ClusterError("CONFLICT", `${problem}; retry the update, or pass ttlMs`);
    }
    const expiresAt = expiryOf(source, this.isLww);
    if (expiresAt === Number.POSITIVE_INFINITY) return { ttlMs: expiresAt };
    if (ring !== undefined && clusterProtocolOf(ring) >= 2) return { expiresAt };
    return { ttlMs: Math.min(ttlMsMax, Math.max(1, expiresAt - Date.now())) };
  }

  #backOff(roundStartedAt: number): Promise<void> {
    const roundMs = performance.now() - roundStartedAt;
    this.#backoffCount += 1;
    const ms = Math.random() * roundMs * Math.min(backoffFactorMax, 2 ** this.#backoffCount);
    return this.#deps.updateQueue.sleep(Math.min(ms, this.#remainingMs()), this.#options.signal);
  }
}

function isContentionError(error: unknown): boolean {
  if (!isClusterError(error) || error.applied !== "no") return false;
  return error.code === "TOO_MANY_SIBLINGS" || error.code === "CONFLICT";
}

/** Returns the latest expiry time of all siblings. With `isLww`, only the newest sibling counts. */
function expiryOf(found: Found, isLww: boolean): number {
  const values = writtenValues(found);
  const isRelevant = (i: number): boolean =>
    !isLww || !values.some((one) => isLaterWrite(one, values[i]!));
  return Math.max(...(found.expiries ?? []).filter((_, i) => isRelevant(i)));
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

/** Picks the options that apply to the read before a write. */
export function readOptions({ timeoutMs, signal, strict, r }: GetOptions): GetOptions {
  return { timeoutMs, signal, strict, r };
}
