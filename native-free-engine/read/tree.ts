/** The current LSM tree: the active memtable, the sealed memtables and the SSTables. */

import type { TableSet } from "../manifest/table-set.ts";
import type { Memtable, Segment } from "../memtable/memtable.ts";

/** A point-in-time set of memtables and tables, which stay readable until `release` is called. */
export interface ReadView {
  /** The active and immutable memtables, newest first. */
  readonly memtables: readonly Memtable[];
  readonly tableSet: TableSet;
  /** Operations below this sequence are visible. */
  readonly sequence: number;
  release(): void;
}

export class LsmTree {
  /** The memtable and WAL file that receive new writes. */
  activeSegment: Segment;
  /** Immutable memtables, with their WAL files, that are waiting to be flushed. Newest first. */
  sealedSegments: readonly Segment[];
  tableSet: TableSet;
  /** Operations below this sequence number are in the WAL and visible to reads. */
  sequence: number;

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
    const tableSet = this.tableSet.retain();
    const memtables = [
      this.activeSegment.memtable,
      ...this.sealedSegments.map((segment) => segment.memtable),
    ];
    for (const memtable of memtables) memtable.retain();
    let isPinned = true;
    const release = (): void => {
      if (!isPinned) return;
      isPinned = false;
      tableSet.release();
      for (const memtable of memtables) memtable.release();
    };
    return { memtables, tableSet, sequence: this.sequence, release };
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
