/**
 * Tracks open snapshots, so that flushes and compactions keep every version visible to a snapshot.
 * A snapshot is only a sequence number and a timestamp. It pins no files or memtables.
 */

import type { Snapshot } from "../api.ts";
import { argumentError, EngineError } from "../errors.ts";
import type { SnapshotMark } from "../iterator/visibility.ts";

export class SnapshotList {
  readonly #openSnapshots = new Set<LiveSnapshot>();

  /** Creates a snapshot that sees writes below sequence `end`, and checks TTLs against `time`. */
  take(end: number, time: number): LiveSnapshot {
    const snapshot = new LiveSnapshot(this.#openSnapshots, { sequence: end - 1, time });
    this.#openSnapshots.add(snapshot);
    return snapshot;
  }

  /** Validates a caller's snapshot and returns its sequence number and time. */
  resolve(snapshot: Snapshot): SnapshotMark {
    if (!(snapshot instanceof LiveSnapshot) || !snapshot.belongsTo(this.#openSnapshots)) {
      throw argumentError("options.snapshot must come from snapshot() of this engine");
    }
    if (!this.#openSnapshots.has(snapshot))
      throw new EngineError("CLOSED", "the snapshot is closed");
    return snapshot.mark;
  }

  /** Returns the open snapshots in ascending sequence order, as compaction requires. */
  marks(): SnapshotMark[] {
    const marks = [...this.#openSnapshots].map((snapshot) => snapshot.mark);
    return marks.sort((a, b) => a.sequence - b.sequence);
  }

  get count(): number {
    return this.#openSnapshots.size;
  }
}

class LiveSnapshot implements Snapshot {
  readonly #openSnapshots: Set<LiveSnapshot>;
  /** The sequence number and time at which the snapshot reads. */
  readonly mark: SnapshotMark;

  constructor(live: Set<LiveSnapshot>, mark: SnapshotMark) {
    this.#openSnapshots = live;
    this.mark = mark;
  }

  belongsTo(live: ReadonlySet<LiveSnapshot>): boolean {
    return this.#openSnapshots === live;
  }

  async close(): Promise<void> {
    this.#openSnapshots.delete(this);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
