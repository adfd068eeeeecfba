/** The current LSM tree: the active memtable, the sealed memtables and the SSTables. */

import type { TableSet } from "../manifest/table-set.ts";
import type { Memtable, Segment } from "../memtable/memtable.ts";

/** A point-in-time set of memtables and tables, which stay readable until `release` is called. */
export interface ReadView {
  /** The active and immutable memtables, newest first. */
  readonly memtables: readonly Memtable[];
  readonly set: TableSet;
  /** Operations below this sequence are visible. */
  readonly sequence: number;
  release(): void;
}

export class LsmTree {
  active: Segment;
  /** Immutable memtables, with their WAL files, that are waiting to be flushed. Newest first. */
  sealed: readonly Segment[];
  set: TableSet;
  /** Operations below this sequence number are in the WAL and visible to reads. */
  sequence: number;

  constructor(active: Segment, sealed: readonly Segment[], set: TableSet, sequence: number) {
    this.active = active;
    this.sealed = sealed;
    this.set = set;
    this.sequence = sequence;
  }

  acquireView(): ReadView {
    const set = this.set.retain();
    const memtables = [this.active.memtable, ...this.sealed.map((segment) => segment.memtable)];
    for (const memtable of memtables) memtable.retain();
    let isPinned = true;
    const release = (): void => {
      if (!isPinned) return;
      isPinned = false;
      set.release();
      for (const memtable of memtables) memtable.release();
    };
    return { memtables, set, sequence: this.sequence, release };
  }

  replaceTableSet(set: TableSet): void {
    const previous = this.set;
    this.set = set;
    previous.release();
  }

  get sealedBytes(): number {
    return this.sealed.reduce((sum, segment) => sum + segment.memtable.end, 0);
  }
}
