/** Read-modify-write of one key. `Bucket.update` documents the guarantees. */

import type { Key } from "../core/base/key.ts";
import { deadlineMsMin, ttlMsMax } from "../core/base/limits.ts";
import { clusterProtocolOf } from "../core/ring/ring-state.ts";
import { isLater } from "../core/versions/last-write-wins.ts";
import { ClusterError, isClusterError } from "../errors.ts";
import type { Bucket, BytesInput, Found, GetOptions, PutOptions, Stored } from "./api.ts";
import { type Crdt, fromSiblings } from "./crdt/crdt.ts";
import { gSet } from "./crdt/g-set.ts";
import { orSet } from "./crdt/or-set.ts";
import { pnCounter } from "./crdt/pn-counter.ts";
import { deadlineAfter } from "./deadline.ts";
import { checkOptions, signalFrom, timeoutFrom, valueFrom } from "./input.ts";
import { resolverOf } from "./resolve/bucket-resolver.ts";
import { lww } from "./resolve/lww.ts";
import { mergedValues, writtenValues } from "./results.ts";
import { type ScanParts, scanForKey } from "./scan.ts";
import type { Turns } from "./update-queue.ts";

/** Writes after which an update stops merging the siblings that other clients keep creating. */
const roundsMax = 16;
/** Upper bound of the random backoff, as a multiple of the duration of the last round. */
const backoffRoundsMax = 32;

const crdts: readonly Crdt<unknown>[] = [pnCounter, gSet, orSet];

export interface UpdateParts extends ScanParts {
  readonly turns: Turns;
}

/** A bucket, or a session on it. */
export type ReadWriter = Pick<Bucket, "get" | "put">;
type Change = (values: Uint8Array[]) => BytesInput;
type Expiry = Pick<PutOptions, "ttlMs" | "expiresAt">;

/** One call of `update` or `increment`. */
export class Update {
  /** Identifies the bucket and the key within a client. */
  readonly name: string;
  readonly #parts: UpdateParts;
  readonly #target: ReadWriter;
  readonly #key: Key;
  readonly #options: GetOptions & PutOptions;
  readonly #remainingMs: () => number;
  #round = 0;

  constructor(parts: UpdateParts, target: ReadWriter, key: Key, options: GetOptions & PutOptions) {
    checkOptions("update", options);
    this.name = `${key.bucket}\0${Buffer.from(key.bytes).toString("latin1")}`;
    this.#parts = parts;
    this.#target = target;
    this.#key = key;
    this.#options = options;
    this.#remainingMs = deadlineAfter(timeoutFrom(options.timeoutMs, parts.timeoutMs));
  }

  /** With `keepsSiblings`, concurrent values are left for readers to merge, as with a resolver. */
  run(change: Change, keepsSiblings = false): Promise<Stored> {
    const signal = signalFrom(this.#options.signal);
    const turn = { name: this.name, waitMs: this.#remainingMs(), signal };
    return this.#parts.turns.take(turn, async () => {
      const { stored, value } = await this.#apply(change);
      if (keepsSiblings || this.#hasResolverFor(value)) return stored;
      const crdt = crdts.find((type) => type.decode(value) !== undefined);
      try {
        return await this.#mergeSiblings(stored, crdt ? (all) => joined(crdt, all) : change);
      } catch (error) {
        if (!isClusterError(error)) throw error;
        // The change is stored, and readers of a CRDT can merge the remaining siblings.
        if (crdt !== undefined) return stored;
        throw new ClusterError(error.code, error.message, { applied: "yes", cause: error.cause });
      }
    });
  }

  /** Stores the change once. A write that lost to contention stored nothing and is repeated. */
  async #apply(change: Change): Promise<{ readonly stored: Stored; readonly value: Uint8Array }> {
    for (;;) {
      const startedAt = performance.now();
      const found = await this.#read();
      const value = valueFrom(change([...mergedValues(found)]));
      try {
        return { stored: await this.#write(value, found), value };
      } catch (error) {
        if (!isContended(error) || this.#remainingMs() <= deadlineMsMin) throw error;
      }
      await this.#backOff(startedAt);
    }
  }

  async #mergeSiblings(first: Stored, merge: Change): Promise<Stored> {
    let stored = first;
    let found = await this.#read();
    for (let writes = 1; found.values.length > 1; writes++) {
      if (writes === roundsMax) {
        const problem = `other clients created siblings after each of ${roundsMax} merges`;
        throw new ClusterError("CONFLICT", `${problem}; retry later, or use a resolver`);
      }
      const startedAt = performance.now();
      stored = await this.#write(merge([...mergedValues(found)]), found);
      found = await this.#read();
      if (found.values.length < 2) break;
      await this.#backOff(startedAt);
      found = await this.#read();
    }
    return { ...stored, context: found.context };
  }

  /** A bucket's resolver applies only to values in its format, such as JSON arrays for `union`. */
  #hasResolverFor(value: Uint8Array): boolean {
    if (this.#options.resolve !== undefined) return true;
    const resolver = resolverOf(this.#parts.ring(), this.#key.bucket);
    return resolver?.([{ value, time: 0, actor: "" }]) !== undefined;
  }

  #read(): Promise<Found> {
    const { resolve } = this.#options;
    const options = { ...readOptions(this.#options), resolve, timeoutMs: this.#remainingMs() };
    return this.#target.get(this.#key.bytes, options);
  }

  async #write(value: BytesInput, found: Found): Promise<Stored> {
    const { resolve: _resolve, r: _r, ...options } = this.#options;
    const setsExpiry = options.ttlMs !== undefined || options.expiresAt !== undefined;
    const expiry = setsExpiry || found.values.length === 0 ? {} : await this.#keptExpiry(found);
    const { context } = found;
    const timeoutMs = this.#remainingMs();
    return this.#target.put(this.#key.bytes, value, { ...options, ...expiry, context, timeoutMs });
  }

  async #keptExpiry(found: Found): Promise<Expiry> {
    const { resolve, signal } = this.#options;
    const ring = this.#parts.ring();
    // In protocol 1, only scan pages carry expiry times.
    const source =
      found.expiries === undefined
        ? await scanForKey(this.#parts, this.#key, { remainingMs: this.#remainingMs, signal })
        : found;
    if (source === undefined) {
      const problem = "the key expired, was deleted or has not reached its owners yet";
      throw new ClusterError("CONFLICT", `${problem}; retry the update, or pass ttlMs`);
    }
    const isLww = resolve === undefined && resolverOf(ring, this.#key.bucket) === lww;
    const expiresAt = expiryOf(source, isLww);
    if (expiresAt === Number.POSITIVE_INFINITY) return { ttlMs: expiresAt };
    if (ring !== undefined && clusterProtocolOf(ring) >= 2) return { expiresAt };
    return { ttlMs: Math.min(ttlMsMax, Math.max(1, expiresAt - Date.now())) };
  }

  #backOff(roundStartedAt: number): Promise<void> {
    const roundMs = performance.now() - roundStartedAt;
    this.#round += 1;
    const ms = Math.random() * roundMs * Math.min(backoffRoundsMax, 2 ** this.#round);
    return this.#parts.turns.pause(Math.min(ms, this.#remainingMs()), this.#options.signal);
  }
}

function isContended(error: unknown): boolean {
  if (!isClusterError(error) || error.applied !== "no") return false;
  return error.code === "TOO_MANY_SIBLINGS" || error.code === "CONFLICT";
}

/** The winner's expiry under last-write-wins; otherwise the latest, so no data expires early. */
function expiryOf(found: Found, isLww: boolean): number {
  const values = writtenValues(found);
  const counts = (i: number): boolean => !isLww || !values.some((one) => isLater(one, values[i]!));
  return Math.max(...(found.expiries ?? []).filter((_, i) => counts(i)));
}

function joined(crdt: Crdt<unknown>, values: readonly Uint8Array[]): Uint8Array {
  const state = fromSiblings(crdt, values);
  if (state === undefined) throw new ClusterError("CONFLICT", "a sibling has another type");
  return crdt.encode(state);
}

/** Picks the options that apply to the read before a write. */
export function readOptions({ timeoutMs, signal, strict, r }: GetOptions): GetOptions {
  return { timeoutMs, signal, strict, r };
}
