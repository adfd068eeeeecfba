/**
 * Keeps the recently replaced versions of counters in memory. A client's put has only a context, and
 * an increment may have replaced the counts that the client read (core/updates/counter-base.ts).
 */
import { toBinary, toBytes } from "../core/base/binary.ts";
import { type Key, toMapKey } from "../core/base/key.ts";
import {
  type CausalContext,
  coversDot,
  noVersions,
  type Sibling,
  type Versions,
} from "../core/versions/versions.ts";

interface RecordCodec {
  encode(versions: Versions): Uint8Array;
  decode(record: Uint8Array): Versions;
}

const generationBytesMax = 4 << 20;
/** An allowance for the string header, the list and the map entry of a record. */
const recordOverheadBytes = 128;
/** Limits the records and siblings that one put examines. */
const searchedRecordsMax = 1_024;

export class CounterHistory {
  readonly #codec: RecordCodec;
  /** Each key's records, oldest first. Unlike a sibling's value, a string retains no frame or block. */
  #newer = new Map<string, string[]>();
  #older = new Map<string, string[]>();
  #newerBytes = 0;

  constructor(codec: RecordCodec) {
    this.#codec = codec;
  }

  recordChange(key: Key, { siblings }: Versions, after: Versions): void {
    if (!(after.siblings.length === 0 ? siblings : after.siblings).some(hasBase)) return;
    if (this.#newerBytes >= generationBytesMax)
      [this.#older, this.#newer, this.#newerBytes] = [this.#newer, new Map(), 0];
    const { vector, dots, operations } = noVersions;
    const bytes = this.#codec.encode({ vector, dots, operations, siblings });
    const record = toBinary(bytes);
    const name = toMapKey(key);
    const records = this.#newer.get(name);
    if (records === undefined) this.#newer.set(name, [record]);
    else records.push(record);
    this.#newerBytes += name.length + record.length + recordOverheadBytes;
  }

  /** Returns the last siblings of a deleted counter that the context covers. */
  deletedSiblings(context: CausalContext, key: Key): Sibling[] {
    const name = toMapKey(key);
    const record = (this.#newer.get(name) ?? this.#older.get(name))?.at(-1);
    if (record === undefined) return [];
    return this.#codec
      .decode(toBytes(record))
      .siblings.filter(({ dot }) => coversDot(context, dot));
  }

  /** Returns the current and replaced siblings that the read with this context returned. */
  siblingsReadBy(context: CausalContext, key: Key, current: readonly Sibling[]): Sibling[] {
    const isRead = ({ dot }: Sibling): boolean => coversDot(context, dot);
    const read = current.filter(isRead);
    const isBlind = context.vector.length + context.dots.length === 0;
    if (isBlind || !current.some((one) => hasBase(one) && !isRead(one))) return read;
    const name = toMapKey(key);
    const records = (this.#older.get(name) ?? []).concat(this.#newer.get(name) ?? []);
    for (const record of records.slice(-searchedRecordsMax).reverse()) {
      const { siblings } = this.#codec.decode(toBytes(record));
      const covered = siblings.filter(isRead);
      read.push(...covered);
      // Versions before one that was read in full add no counts.
      if (covered.length === siblings.length || read.length >= searchedRecordsMax) break;
    }
    return read;
  }
}

function hasBase({ counterBase }: Sibling): boolean {
  return counterBase !== undefined;
}
