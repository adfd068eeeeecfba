/**
 * Caches the records that unfinished write batches use. The engine's reads cannot see a write that
 * is stalled or not yet in the WAL, so a later batch builds on the cached record instead.
 */

import type { Hash, NodeId } from "../../model/base/ids.ts";
import { hasOwnToken, isSameKey, type Key } from "../../model/base/key.ts";
import { NumberTable } from "../../model/base/number-table.ts";
import { noVersions, type Versions } from "../../model/versions/versions.ts";
import { selfTarget } from "../encoding/keyspace.ts";
import type { PendingCommit } from "./pending-writes.ts";

export interface RecordState {
  /** A data record omits the metadata below the swept watermark (swept-watermarks.ts). */
  readonly versions: Versions;
  /** The digest of `versions`. Undefined if the record is absent. */
  readonly digest: Hash | undefined;
  /** The record's encoded size, or 0 if the record is absent. */
  readonly bytes: number;
  readonly isInKeyEntry: boolean;
  readonly hasTokenEntry: boolean;
}

export const absentRecord: RecordState = {
  versions: noVersions,
  digest: undefined,
  bytes: 0,
  isInKeyEntry: false,
  hasTokenEntry: false,
};

/** A write that the engine has not confirmed, with what is needed to undo it. */
export interface RecordWrite {
  readonly record: CachedRecord;
  readonly commit: PendingCommit;
  readonly before: RecordState;
  previous: RecordWrite | undefined;
  /** True if a later write was built on this one. */
  hasSuccessor: boolean;
  /** The written record, until the write is in the change log. Undefined if no read can observe the write. */
  unreported: Versions | undefined;
}

/** Local data if `target` is `selfTarget`, else a hint for node `target`. */
export interface CachedRecord {
  readonly key: Key;
  readonly target: NodeId;
  /** False for a hint, and for a copy under a wrong token, whose key entry belongs to the real record. */
  readonly ownsKeyEntry: boolean;
  /** Includes the unconfirmed writes. Meaningless while `load` is set. */
  state: RecordState;
  /** A read that waits for a slow disk, or the error of a read. */
  load: Promise<void> | { readonly error: unknown } | undefined;
  lastWrite: RecordWrite | undefined;
  /** True if the key had a token entry before any write since it was cached. That write may fail. */
  hadTokenEntry: boolean;
  pinCount: number;
  /** The next record with the same `key.low`. */
  next: CachedRecord | undefined;
}

export interface RecordSource {
  fetch(key: Key, target: NodeId): Uint8Array | undefined | Promise<Uint8Array | undefined>;
  decode(key: Key, target: NodeId, record: Uint8Array): RecordState;
}

export class RecordCache {
  readonly #source: RecordSource;
  readonly #byHash = new NumberTable<CachedRecord>();

  constructor(source: RecordSource) {
    this.#source = source;
  }

  /**
   * Caches a record until `unpin`. `isAbsent` saves the read if the engine is known to lack it, and `stored`
   * if its bytes are known. A caller that pins the record again after waiting for its read must clear
   * `retriesRead`, or it would never see the error.
   */
  pin(
    key: Key,
    target: NodeId,
    isAbsent: boolean,
    retriesRead = true,
    stored?: Uint8Array,
  ): CachedRecord {
    let last: CachedRecord | undefined;
    for (let record = this.#byHash.get(key.low); record !== undefined; record = record.next) {
      last = record;
      if (record.target !== target || !isSameKey(record.key, key)) continue;
      record.pinCount += 1;
      if (retriesRead && record.load !== undefined && "error" in record.load) this.#load(record);
      return record;
    }
    const record: CachedRecord = {
      key,
      target,
      ownsKeyEntry: target === selfTarget && hasOwnToken(key),
      state: absentRecord,
      load: undefined,
      lastWrite: undefined,
      hadTokenEntry: false,
      pinCount: 1,
      next: undefined,
    };
    if (last === undefined) this.#byHash.add(key.low, record);
    else last.next = record;
    if (!isAbsent) this.#load(record, stored);
    return record;
  }

  unpin(record: CachedRecord): void {
    record.pinCount -= 1;
    if (record.pinCount > 0) return;
    const first = this.#byHash.take(record.key.low)!;
    for (let other: CachedRecord | undefined = first; other !== undefined; other = other.next)
      if (other.next === record) other.next = record.next;
    const head = first === record ? record.next : first;
    if (head !== undefined) this.#byHash.add(record.key.low, head);
  }

  find(key: Key, target: NodeId): CachedRecord | undefined {
    for (let record = this.#byHash.get(key.low); record !== undefined; record = record.next)
      if (record.target === target && isSameKey(record.key, key)) return record;
    return undefined;
  }

  /** True if no batch is unfinished. */
  get isEmpty(): boolean {
    return this.#byHash.size === 0;
  }

  /** False only if no unfinished batch uses a record of the key. */
  mayHave(key: Key): boolean {
    return this.#byHash.get(key.low) !== undefined;
  }

  *records(): Generator<CachedRecord> {
    for (const low of this.#byHash.keys())
      for (let record = this.#byHash.get(low); record; record = record.next) yield record;
  }

  #load(record: CachedRecord, stored?: Uint8Array): void {
    try {
      const bytes = stored ?? this.#source.fetch(record.key, record.target);
      if (bytes instanceof Promise) record.load = this.#finishLoad(record, bytes);
      else this.#setLoaded(record, bytes);
    } catch (error) {
      record.load = { error };
    }
  }

  async #finishLoad(record: CachedRecord, read: Promise<Uint8Array | undefined>): Promise<void> {
    try {
      this.#setLoaded(record, await read);
    } catch (error) {
      record.load = { error };
    }
  }

  #setLoaded(record: CachedRecord, bytes: Uint8Array | undefined): void {
    if (bytes !== undefined) record.state = this.#source.decode(record.key, record.target, bytes);
    record.load = undefined;
  }
}
