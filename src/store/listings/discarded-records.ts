/**
 * Collects the ordinary values of a bucket that has become consistent (core/consistent/discard-reporter.ts).
 * They come from a search of the data and the hints, and from the merges that replace them before the
 * search gets there. They are held in memory, so that a key counts once.
 */

import type { StoreOutcome, StoreWorkOf } from "../../core/events.ts";
import { viewOf } from "../../core/requests/visible.ts";
import { messageOf } from "../../errors.ts";
import { type DiscardedValues, discardedBytesMax } from "../../model/base/discarded-values.ts";
import { type Key, toMapKey } from "../../model/base/key.ts";
import { isBallot, stampOf } from "../../model/versions/ballots.ts";
import { holdsValue } from "../../model/versions/sibling.ts";
import {
  coversDot,
  type Entry,
  merge,
  noVersions,
  type Sibling,
  type Versions,
  withoutBallots,
} from "../../model/versions/versions.ts";
import type { StoreContext } from "../store-context.ts";
import { recordsOf } from "./find-value.ts";

/** A key with the values that a read of the ordinary bucket would have returned. */
export interface DiscardedEntry {
  readonly key: Uint8Array;
  readonly values: readonly Sibling[];
}

/** Writes the entries to a new file, and returns its path. */
export type SaveDiscarded = (entries: readonly DiscardedEntry[]) => Promise<string>;

interface Collection {
  readonly entries: Map<string, Entry>;
  bytes: number;
  isComplete: boolean;
}

/** An estimate of the memory of a record, apart from its key and values. */
const recordOverheadBytes = 500;

export class DiscardedRecords {
  readonly #context: StoreContext;
  readonly #save: SaveDiscarded | undefined;
  readonly #collections = new Map<string, Collection>();
  #totalBytes = 0;

  constructor(context: StoreContext, save: SaveDiscarded | undefined) {
    this.#context = context;
    this.#save = save;
  }

  /** Keeps the `stored` record if `received` is consistent, and so may replace an ordinary value of it. */
  beforeMerge(key: Key, stored: Versions, received: Versions): void {
    const isReplaced = (one: Sibling): boolean =>
      isOrdinaryValue(one) && coversDot(received, one.dot);
    if (stampOf(received) !== undefined && stored.siblings.some(isReplaced)) this.#add(key, stored);
  }

  async find(work: StoreWorkOf<"find-discarded">): Promise<StoreOutcome> {
    const { bucket } = work;
    const collection = this.#collectionOf(bucket);
    await this.#search(work, collection).finally(() => {
      if (this.#collections.delete(bucket)) this.#totalBytes -= collection.bytes;
    });
    const entries = [...collection.entries.values()]
      .map(({ key, versions }) => ({
        key: key.bytes,
        values: viewOf(versions.siblings, work).values,
      }))
      .filter(({ values }) => values.length > 0);
    const { isComplete } = collection;
    const report: DiscardedValues = { bucket, keys: entries.length, isComplete };
    if (entries.length === 0 || this.#save === undefined) return { kind: "discarded", report };
    try {
      return { kind: "discarded", report: { ...report, exportPath: await this.#save(entries) } };
    } catch (error) {
      return { kind: "discarded", report, exportError: messageOf(error) };
    }
  }

  async #search(work: StoreWorkOf<"find-discarded">, collection: Collection): Promise<void> {
    for (const place of ["hints", "data"] as const) {
      for await (const { key, versions } of recordsOf(this.#context, { ...work, place })) {
        if (versions.siblings.some(isOrdinaryValue)) this.#add(key, versions);
        if (!collection.isComplete) return;
      }
    }
  }

  #add(key: Key, record: Versions): void {
    const collection = this.#collectionOf(key.bucket);
    const name = toMapKey(key);
    const known = collection.entries.get(name);
    const versions = merge(known?.versions ?? noVersions, withoutBallots(record));
    const addedBytes = bytesOf({ key, versions }) - (known === undefined ? 0 : bytesOf(known));
    // Each bucket keeps its first key, so that it is reported even if others have used up the limit.
    if (this.#totalBytes + addedBytes > discardedBytesMax && collection.entries.size > 0) {
      collection.isComplete = false;
      return;
    }
    collection.entries.set(name, { key, versions });
    collection.bytes += addedBytes;
    this.#totalBytes += addedBytes;
  }

  #collectionOf(bucket: string): Collection {
    const empty: Collection = { entries: new Map(), bytes: 0, isComplete: true };
    return this.#collections.getOrInsert(bucket, empty);
  }
}

function isOrdinaryValue(sibling: Sibling): boolean {
  return !isBallot(sibling.dot.actor) && holdsValue(sibling);
}

function bytesOf({ key, versions }: Entry): number {
  const valueBytes = versions.siblings.reduce((sum, { value }) => sum + value.length, 0);
  return recordOverheadBytes + key.bytes.length + valueBytes;
}
