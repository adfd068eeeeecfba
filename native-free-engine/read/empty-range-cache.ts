/**
 * Caches the key ranges in which scans found only deleted or expired keys, so that later scans seek
 * past them. Without it, reading the head of a queue would step over every finished job.
 *
 * Invariant: no cached range contains a key that is live at the tree's sequence number. Only a put
 * can break it, so each put removes its key from the cache when it becomes visible. Scans and
 * snapshots use a copy of the cache from their creation, which later deletes do not affect.
 */
import { readU32 } from "../base/bytes.ts";
import { kindTombstone } from "../base/cursor.ts";
import { type EmptyRange, EmptyRangeSet } from "../iterator/empty-ranges.ts";
import type { SnapshotMark } from "../iterator/visibility.ts";
import type { Memtable } from "../memtable/memtable.ts";
import { forEachOperation, keyLengthMask, keyOffset } from "../wal/operation.ts";
import { fileHeaderBytes } from "../wal/record.ts";
import type { LsmTree } from "./tree.ts";

/** Limits the WAL bytes checked for a new range, per step that the scan spent on the range. */
const checkedBytesPerStep = 512;

export class EmptyRangeCache {
  readonly #tree: LsmTree;
  readonly #ranges = new EmptyRangeSet();
  readonly #snapshotRanges = new WeakMap<SnapshotMark, EmptyRangeSet>();
  /** Puts below this sequence number have been removed from `#ranges`. */
  #appliedSequence = 0;

  constructor(tree: LsmTree) {
    this.#tree = tree;
  }

  /** Saves the current ranges for a snapshot that has just been created. */
  onSnapshot(snapshot: SnapshotMark): void {
    this.#snapshotRanges.set(snapshot, this.#ranges.clone());
  }

  /** Must be called as soon as new writes are visible. */
  onWritten(): void {
    if (this.#ranges.size > 0) this.#applyPutsFrom(this.#appliedSequence);
  }

  /** Returns the ranges that a new scan may skip. */
  rangesFor(snapshot: SnapshotMark | undefined): EmptyRangeSet {
    if (snapshot === undefined) return this.#ranges.clone();
    return this.#snapshotRanges.get(snapshot) ?? new EmptyRangeSet();
  }

  /** Adds a range that a scan found empty at `readPoint`, at a cost of `steps`. */
  add(range: EmptyRange, readPoint: SnapshotMark, steps: number): void {
    this.#snapshotRanges.get(readPoint)?.add(range);
    // The scan did not see later puts, so their keys must be removed from the range. Discard the
    // range if those puts have been flushed or are too many to check.
    const from = readPoint.sequence + 1;
    const { sealedSegments, activeSegment, sequence } = this.#tree;
    const oldest = (sealedSegments.at(-1) ?? activeSegment).memtable;
    if (from < sequence && from < oldest.firstSequence) return;
    if (sequence - from > steps * checkedBytesPerStep) return;
    this.#ranges.add(range, readPoint.time);
    this.#applyPutsFrom(from);
  }

  /** Removes the keys of all visible puts at or after `sequence`, which is a WAL record boundary. */
  #applyPutsFrom(sequence: number): void {
    for (const { memtable } of this.#tree.sealedSegments) this.#applyPuts(memtable, sequence);
    this.#applyPuts(this.#tree.activeSegment.memtable, sequence);
    this.#appliedSequence = this.#tree.sequence;
  }

  #applyPuts({ arena, firstSequence, end }: Memtable, sequence: number): void {
    const removeKey = (at: number): void => {
      const kindAndKey = readU32(arena, at + 4);
      const kind = kindAndKey >>> 24;
      if (kind === kindTombstone) return;
      this.#ranges.removeKey(arena, keyOffset(at, kind), kindAndKey & keyLengthMask);
    };
    const from = Math.max(fileHeaderBytes, sequence - firstSequence);
    forEachOperation(arena, Math.min(end, this.#tree.sequence - firstSequence), removeKey, from);
  }
}
