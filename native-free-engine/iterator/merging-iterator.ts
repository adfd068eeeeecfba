/**
 * Merges memtable and table cursors, which must be ordered newest first. For each key, returns the
 * newest version that the reader's sequence number can see. Skips deleted and expired keys.
 *
 * A cursor iterates over the entries of one memtable or one sorted run of tables. A reader sees
 * only the versions with sequence numbers up to its own.
 *
 * Example, with sequence numbers after "@": the memtable has a tombstone a@9 and the value b@12. A
 * table has a@3, b@4 and c@5. A reader at 10 skips a, because its newest visible version is the
 * tombstone. It cannot see b@12, so the iterator returns b@4 and then c@5.
 */
import { checkAttached } from "../base/copy-out.ts";
import { atEnd, atEntry, blocked, type Cursor, type CursorEntry } from "../base/cursor.ts";
import { seekCost, type TombstoneSkipper } from "./tombstone-skipper.ts";
import { isDeletedOrExpired, type SnapshotMark } from "./visibility.ts";

export interface MergingIterator {
  /**
   * `atEnd`, `atEntry` or `blocked`. A blocked iterator needs a disk read or must yield to the
   * event loop: await `load`, then check the state again.
   */
  readonly state: number;
  /** The current entry. Valid only while the state is `atEntry`. */
  readonly current: CursorEntry;
  /** Moves to the first entry in iteration order. */
  start(): void;
  /** Moves to the first entry at or after `key` in iteration order. */
  seek(key: Uint8Array, at: number, length: number, orEqual: boolean): void;
  next(): void;
  load(): Promise<void>;
}

/** After skipping this many entries (under 1 ms of work), an iterator yields to the event loop. */
const skipsBeforeYield = 4096;
const noBytes = new Uint8Array(0);

export class ForwardMergingIterator implements MergingIterator {
  state = atEnd;
  current: Cursor;
  readonly #cursors: readonly Cursor[];
  readonly #readPoint: SnapshotMark;
  readonly #skipper: TombstoneSkipper | undefined;
  /**
   * The last key that the iterator returned or found deleted. Older versions of this key are
   * skipped. The key points into a cursor's buffer, so cursors must not overwrite their buffers.
   */
  readonly #previousKey = emptyEntry();

  constructor(cursors: readonly Cursor[], readPoint: SnapshotMark, skipper?: TombstoneSkipper) {
    this.#skipper = skipper;
    this.#cursors = cursors;
    this.#readPoint = readPoint;
    this.current = cursors[0]!;
  }

  start(): void {
    this.#skipper?.endRun();
    this.#previousKey.head = Number.NaN;
    for (const cursor of this.#cursors) cursor.first();
    this.#findNextVisible();
  }

  seek(key: Uint8Array, at: number, length: number): void {
    this.#skipper?.endRun();
    this.#previousKey.head = Number.NaN;
    for (const cursor of this.#cursors) cursor.seek(key, at, length);
    this.#findNextVisible();
  }

  next(): void {
    this.#skipKey(this.current);
    this.#findNextVisible();
  }

  async load(): Promise<void> {
    for (const cursor of this.#cursors) if (cursor.state === blocked) await cursor.load();
    this.#findNextVisible();
  }

  /** Advances the cursor and remembers its key, so that older versions of the key are skipped. */
  #skipKey(cursor: Cursor): void {
    const previousKey = this.#previousKey;
    previousKey.bytes = cursor.bytes;
    previousKey.prefixAt = cursor.prefixAt;
    previousKey.prefixLength = cursor.prefixLength;
    previousKey.suffixAt = cursor.suffixAt;
    previousKey.suffixLength = cursor.suffixLength;
    previousKey.head = cursor.head;
    cursor.next();
  }

  #findNextVisible(): void {
    const cursors = this.#cursors;
    const { sequence, time } = this.#readPoint;
    for (let skipped = 0; ; skipped++) {
      let best: Cursor | undefined;
      for (let i = 0; i < cursors.length; i++) {
        const cursor = cursors[i]!;
        while (
          cursor.state === atEntry &&
          (cursor.sequence > sequence || isSameKey(cursor, this.#previousKey))
        ) {
          cursor.next();
          skipped++;
          if (skipped > skipsBeforeYield) break;
        }
        if (cursor.state === blocked || skipped > skipsBeforeYield) {
          this.state = blocked;
          return;
        }
        if (cursor.state === atEnd) continue;
        if (best === undefined || cursor.head < best.head) best = cursor;
        else if (cursor.head === best.head && compareEntryKeys(cursor, best) < 0) best = cursor;
      }
      if (best === undefined) break;
      this.current = best;
      if (!isDeletedOrExpired(best.kind, best.expiry, time)) {
        this.#skipper?.endRun();
        this.state = atEntry;
        return;
      }
      const move = this.#skipper?.visit(best) ?? "step";
      if (move === "stop") break;
      if (move === "step") this.#skipKey(best);
      else {
        this.#seekForward(move.high);
        skipped += seekCost;
      }
    }
    this.#skipper?.endRun();
    this.state = atEnd;
  }

  /** Moves the cursors to `key`, which must be greater than the current key. */
  #seekForward(key: Uint8Array): void {
    for (const cursor of this.#cursors) if (cursor.state !== atEnd) cursor.seek(key, 0, key.length);
  }
}

/** One input of a reverse merge. `entry` buffers the newest visible version of the next key. */
interface ReverseSource {
  readonly cursor: Cursor;
  readonly entry: CursorEntry;
  /** The cursor has passed every version of the key, so `entry` is final. */
  isEntryFinal: boolean;
}

/**
 * Iterates in descending key order. In reverse, a cursor reaches the oldest version of a key first,
 * so each cursor reads one key ahead and the newest visible version is buffered.
 */
export class ReverseMergingIterator implements MergingIterator {
  state = atEnd;
  current: CursorEntry;
  readonly #sources: readonly ReverseSource[];
  readonly #readPoint: SnapshotMark;
  readonly #skipper: TombstoneSkipper | undefined;

  constructor(cursors: readonly Cursor[], readPoint: SnapshotMark, skipper?: TombstoneSkipper) {
    this.#skipper = skipper;
    this.#readPoint = readPoint;
    this.#sources = cursors.map((cursor) => ({ cursor, entry: emptyEntry(), isEntryFinal: false }));
    this.current = emptyEntry();
  }

  start(): void {
    this.#skipper?.endRun();
    for (const source of this.#sources) {
      clearEntry(source);
      source.cursor.last();
    }
    this.#findNextVisible();
  }

  seek(key: Uint8Array, at: number, length: number, orEqual: boolean): void {
    this.#skipper?.endRun();
    this.#seekSources(key, at, length, orEqual);
    this.#findNextVisible();
  }

  #seekSources(key: Uint8Array, at: number, length: number, orEqual: boolean): void {
    for (const source of this.#sources) {
      clearEntry(source);
      source.cursor.seekBelow(key, at, length, orEqual);
    }
  }

  next(): void {
    this.#skipKey(this.current);
    this.#findNextVisible();
  }

  async load(): Promise<void> {
    for (const { cursor } of this.#sources) if (cursor.state === blocked) await cursor.load();
    this.#findNextVisible();
  }

  /** Discards `entry`, and any entry with the same key that another source has buffered. */
  #skipKey(entry: CursorEntry): void {
    for (const source of this.#sources) {
      if (source.entry !== entry && source.isEntryFinal && isSameKey(source.entry, entry))
        clearEntry(source);
    }
    for (const source of this.#sources) if (source.entry === entry) clearEntry(source);
  }

  #findNextVisible(): void {
    for (let skipped = 0; ; skipped++) {
      let best: CursorEntry | undefined;
      for (const source of this.#sources) {
        if (!source.isEntryFinal && !this.#bufferNextKey(source)) {
          if (source.cursor.state !== atEnd) {
            this.state = blocked;
            return;
          }
          continue;
        }
        const { entry } = source;
        if (best === undefined || entry.head > best.head) best = entry;
        else if (entry.head === best.head && compareEntryKeys(entry, best) > 0) best = entry;
      }
      if (best === undefined) break;
      this.current = best;
      if (!isDeletedOrExpired(best.kind, best.expiry, this.#readPoint.time)) {
        this.#skipper?.endRun();
        this.state = atEntry;
        return;
      }
      const move = this.#skipper?.visit(best) ?? "step";
      if (move === "stop") break;
      if (move === "step") this.#skipKey(best);
      else {
        this.#seekSources(move.low, 0, move.low.length, false);
        skipped += seekCost;
      }
      if (skipped > skipsBeforeYield) {
        this.state = blocked;
        return;
      }
    }
    this.#skipper?.endRun();
    this.state = atEnd;
  }

  /** Buffers the newest visible version of the next key. Returns false at the end or if blocked. */
  #bufferNextKey(source: ReverseSource): boolean {
    const { cursor, entry } = source;
    for (let skipped = 0; cursor.state === atEntry; skipped++) {
      if (skipped > skipsBeforeYield) return false;
      const sameKey = entry.state === atEntry && isSameKey(cursor, entry);
      if (entry.state === atEntry && !sameKey) {
        source.isEntryFinal = true;
        return true;
      }
      if (cursor.sequence <= this.#readPoint.sequence) copyEntry(cursor, entry);
      cursor.previous();
    }
    source.isEntryFinal = cursor.state === atEnd && entry.state === atEntry;
    return source.isEntryFinal;
  }
}

function clearEntry(source: ReverseSource): void {
  source.isEntryFinal = false;
  source.entry.state = atEnd;
}

function copyEntry(from: Cursor, to: CursorEntry): void {
  to.state = atEntry;
  to.bytes = from.bytes;
  to.viewableBuffer = from.viewableBuffer;
  to.prefixAt = from.prefixAt;
  to.prefixLength = from.prefixLength;
  to.suffixAt = from.suffixAt;
  to.suffixLength = from.suffixLength;
  to.valueAt = from.valueAt;
  to.valueLength = from.valueLength;
  to.kind = from.kind;
  to.sequence = from.sequence;
  to.expiry = from.expiry;
  to.head = from.head;
}

export function emptyEntry(): CursorEntry {
  return {
    state: atEnd,
    bytes: noBytes,
    viewableBuffer: undefined,
    prefixAt: 0,
    prefixLength: 0,
    suffixAt: 0,
    suffixLength: 0,
    valueAt: 0,
    valueLength: 0,
    kind: 0,
    sequence: 0,
    expiry: 0,
    head: Number.NaN,
  };
}

/** Compares the full keys of two entries bytewise. */
export function compareEntryKeys(a: CursorEntry, b: CursorEntry): number {
  const aLength = a.prefixLength + a.suffixLength;
  const bLength = b.prefixLength + b.suffixLength;
  const aBytes = a.bytes;
  const bBytes = b.bytes;
  checkAttached(aBytes, aLength);
  checkAttached(bBytes, bLength);
  // Byte i of key `a` is `aBytes[aShift + i]`, and likewise for `b`. A key's prefix and suffix are
  // stored separately, so the shift changes when i reaches the suffix.
  let aShift = a.prefixAt;
  let bShift = b.prefixAt;
  const shared = aLength < bLength ? aLength : bLength;
  for (let i = 0; i < shared; i++) {
    if (i === a.prefixLength) aShift = a.suffixAt - i;
    if (i === b.prefixLength) bShift = b.suffixAt - i;
    const difference = aBytes[aShift + i]! - bBytes[bShift + i]!;
    if (difference !== 0) return difference;
  }
  return aLength - bLength;
}

export function isSameKey(a: CursorEntry, b: CursorEntry): boolean {
  return a.head === b.head && hasSameKeyBytes(a, b);
}

function hasSameKeyBytes(a: CursorEntry, b: CursorEntry): boolean {
  const length = a.prefixLength + a.suffixLength;
  if (length !== b.prefixLength + b.suffixLength) return false;
  const aBytes = a.bytes;
  const bBytes = b.bytes;
  checkAttached(aBytes, length);
  checkAttached(bBytes, length);
  // Adjacent keys often share a long prefix, so compare their suffixes from the end first.
  const aEnd = a.suffixAt + a.suffixLength;
  const bEnd = b.suffixAt + b.suffixLength;
  const count = Math.min(a.suffixLength, b.suffixLength);
  for (let i = 1; i <= count; i++) if (aBytes[aEnd - i] !== bBytes[bEnd - i]) return false;
  return compareEntryKeys(a, b) === 0;
}
