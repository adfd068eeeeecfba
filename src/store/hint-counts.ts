/**
 * Counts hinted keys and bytes per target. The startup scan and new writes can update the counts in
 * any order, because the scan reads a snapshot that excludes those writes.
 */
import type { NodeId, Partition } from "../core/base/ids.ts";
import { partitionOf } from "../core/base/key.ts";
import { keyIn } from "./keyspace.ts";

interface Count {
  keys: number;
  bytes: number;
  /** Hint writes in flight, which a scan may miss. */
  writing: number;
  written: number;
  /** A lower bound on the engine keys of the target's hints, if one is known. */
  lowest: Uint8Array | undefined;
}

/** Record sizes in bytes before and after a write; 0 if the record is absent. */
export interface HintChange {
  readonly engineKey: Uint8Array;
  readonly before: number;
  readonly after: number;
}

export class HintCounts {
  readonly #bytesMax: number;
  readonly #counts = new Map<NodeId, Count>();
  /** Number of hints per partition, across all targets. */
  readonly #byPartition: Uint32Array;

  constructor(bytesMaxPerTarget: number, partitions: number) {
    this.#bytesMax = bytesMaxPerTarget;
    this.#byPartition = new Uint32Array(partitions);
  }

  changed(target: NodeId, { engineKey, before, after }: HintChange): void {
    const count = this.#of(target);
    const keyBytes = engineKey.length;
    count.keys += Number(after > 0) - Number(before > 0);
    count.bytes += (after > 0 ? keyBytes + after : 0) - (before > 0 ? keyBytes + before : 0);
    if (after > 0 !== before > 0) this.#countIn(engineKey, after > 0 ? 1 : -1);
    if (after === 0) return;
    count.written += 1;
    const { lowest } = count;
    if (lowest !== undefined && Buffer.compare(engineKey, lowest) < 0) {
      count.lowest = engineKey.slice();
    }
  }

  writing(target: NodeId, change: 1 | -1): void {
    this.#of(target).writing += change;
  }

  isFull(target: NodeId): boolean {
    return (this.#counts.get(target)?.bytes ?? 0) >= this.#bytesMax;
  }

  list(): { readonly target: NodeId; readonly keys: number }[] {
    return [...this.#counts]
      .filter(([, { keys }]) => keys > 0)
      .map(([target, { keys }]) => ({ target, keys }))
      .sort((a, b) => a.target - b.target);
  }

  holdsIn(partition: Partition): boolean {
    return this.#byPartition[partition] !== 0;
  }

  /** The start key for a scan of the target's hints. It skips hints deleted after handoff. */
  lowest(target: NodeId): Uint8Array | undefined {
    return this.#counts.get(target)?.lowest;
  }

  /**
   * Call before scanning the target's hints, and pass the first key found to the returned function.
   * The lower bound stays unchanged if a concurrent write added a hint that the scan may have
   * missed.
   */
  lowestFinder(target: NodeId): (found: Uint8Array) => void {
    const count = this.#of(target);
    const { written, writing } = count;
    return (found) => {
      if (writing === 0 && count.written === written) count.lowest = found.slice();
    };
  }

  #countIn(engineKey: Uint8Array, change: 1 | -1): void {
    const key = keyIn(engineKey);
    if (key === undefined) return;
    const partition = partitionOf(key, this.#byPartition.length);
    this.#byPartition[partition]! += change;
  }

  #of(target: NodeId): Count {
    let count = this.#counts.get(target);
    if (count === undefined) {
      count = { keys: 0, bytes: 0, writing: 0, written: 0, lowest: undefined };
      this.#counts.set(target, count);
    }
    return count;
  }
}
