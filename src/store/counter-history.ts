/**
 * Keeps the recently replaced versions of counters in memory, for the writes whose context has no
 * counts: those of clients and clusters before protocol 6. An increment may have replaced the counts
 * that such a client read (core/updates/counter-base.ts).
 */
import type { NodeId } from "../core/base/ids.ts";
import type { Key } from "../core/base/key.ts";
import { isDecimal } from "../core/updates/counter.ts";
import {
  type CausalContext,
  coversDot,
  noVersions,
  type Sibling,
  type Versions,
} from "../core/versions/versions.ts";
import { selfTarget } from "./keyspace.ts";
import { RecordLog } from "./record-log.ts";

interface RecordCodec {
  encode(versions: Versions): Uint8Array;
  decode(record: Uint8Array): Versions;
}

const generationBytesMax = 4 << 20;
/** Limits the records and siblings that one put examines. */
const searchedRecordsMax = 1_024;

/** Each hint has its own history. Its versions would otherwise end a search of the replica's too early. */
export function historyKeyOf(key: Key, target: NodeId): Key {
  return target === selfTarget ? key : { ...key, high: (key.high ^ target) >>> 0 };
}

export class CounterHistory {
  readonly #codec: RecordCodec;
  #newer: RecordLog | undefined;
  #older: RecordLog | undefined;

  constructor(codec: RecordCodec) {
    this.#codec = codec;
  }

  recordChange(key: Key, { siblings }: Versions, after: Versions): void {
    if (!(after.siblings.length === 0 ? siblings : after.siblings).some(hasBase)) return;
    if (this.#newer === undefined || this.#newer.bytes >= generationBytesMax) {
      [this.#newer, this.#older] = [this.#older ?? new RecordLog(), this.#newer];
      this.#newer.clear();
    }
    const { vector, dots, operations } = noVersions;
    this.#newer.append(key, this.#codec.encode({ vector, dots, operations, siblings }));
  }

  /** Returns the last siblings of a deleted counter that the context covers. */
  deletedSiblings(context: CausalContext, key: Key): Sibling[] {
    const [record] = this.#recordsOf(key);
    if (record === undefined) return [];
    return this.#codec.decode(record).siblings.filter(({ dot }) => coversDot(context, dot));
  }

  /**
   * Returns the current and replaced siblings that the read with this context returned, or undefined
   * if they are no longer known.
   */
  siblingsReadBy(
    context: CausalContext,
    key: Key,
    current: readonly Sibling[],
  ): Sibling[] | undefined {
    const isRead = ({ dot }: Sibling): boolean => coversDot(context, dot);
    const read = current.filter(isRead);
    const isBlind = context.vector.length + context.dots.length === 0;
    if (isBlind || !current.some((one) => hasBase(one) && !isRead(one))) return read;
    let searchedCount = 0;
    for (const record of this.#recordsOf(key)) {
      if (++searchedCount > searchedRecordsMax) break;
      const { siblings } = this.#codec.decode(record);
      const covered = siblings.filter(isRead);
      read.push(...covered);
      // Versions before one that was read in full add no counts.
      if (covered.length === siblings.length || read.length >= searchedRecordsMax) return read;
    }
    // A start value outlasts increments, so alone it does not show what was read.
    return read.some((one) => !isDecimal(one.value)) ? read : undefined;
  }

  /** Newest first. */
  *#recordsOf(key: Key): Generator<Uint8Array> {
    yield* this.#newer?.recordsOf(key) ?? [];
    yield* this.#older?.recordsOf(key) ?? [];
  }
}

function hasBase({ counterBase }: Sibling): boolean {
  return counterBase !== undefined;
}
