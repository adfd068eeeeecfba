/** The current LSM tree: the active memtable, the sealed memtables and the SSTables. */

import type { TableSet } from "../manifest/table-set.ts";
import type { Memtable, Segment } from "../memtable/memtable.ts";

/** A point-in-time set of memtables and tables, which stay readable until `release` is called. */
export class ReadView {
  /** The active and immutable memtables, newest first. */
  readonly memtables: readonly Memtable[];
  readonly tableSet: TableSet;
  /** Operations below this sequence are visible. */
  readonly sequence: number;
  #isPinned = true;

  constructor(tree: LsmTree) {
    const memtables = [tree.activeSegment.memtable];
    for (const { memtable } of tree.sealedSegments) memtables.push(memtable);
    for (const memtable of memtables) memtable.retain();
    this.memtables = memtables;
    this.tableSet = tree.tableSet.retain();
    this.sequence = tree.sequence;
  }

  release(): void {
    if (!this.#isPinned) return;
    this.#isPinned = false;
    this.tableSet.release();
    for (const memtable of this.memtables) memtable.release();
  }
}

/** Converts `sequence` to a memtable offset. A scan sees only the operations below that offset. */
export function visibleEndOffset(memtable: Memtable, sequence: number): number {
  return sequence + 1 - memtable.firstSequence;
}

export class LsmTree {
  /** The memtable and WAL file that receive new writes. */
  activeSegment: Segment;
  /** Immutable memtables, with their WAL files, that are waiting to be flushed. Newest first. */
  sealedSegments: readonly Segment[];
  tableSet: TableSet;
  /** Operations below this sequence number are in the WAL and visible to reads. */
  sequence: number;
  /** Sorted runs that scans have opened, not counting the first run of each scan. */
  extraScanSeeks = 0;

  constructor(
    activeSegment: Segment,
    sealedSegments: readonly Segment[],
    tableSet: TableSet,
    sequence: number,
  ) {
    this.activeSegment = activeSegment;
    this.sealedSegments = sealedSegments;
    this.tableSet = tableSet;
    this.sequence = sequence;
  }

  acquireView(): ReadView {
    return new ReadView(this);
  }

  replaceTableSet(tableSet: TableSet): void {
    const previous = this.tableSet;
    this.tableSet = tableSet;
    previous.release();
  }

  /** Total size of the memtables waiting to be flushed. */
  get sealedBytes(): number {
    return this.sealedSegments.reduce((sum, segment) => sum + segment.memtable.end, 0);
  }
}
