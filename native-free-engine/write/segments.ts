/** Creates, seals and releases segments. A segment is a memtable and its WAL file. */

import { logName } from "../base/file-names.ts";
import type { DescriptorCache } from "../env/descriptor-cache.ts";
import { allocateUnusedNumber, type Disk } from "../env/disk.ts";
import type { DiskSpaceMonitor } from "../env/disk-space.ts";
import type { EngineError } from "../errors.ts";
import type { TableCache } from "../manifest/table-set.ts";
import { arenaBytesFor, type SpareBuffers } from "../memtable/buffers.ts";
import { Memtable, memtableOverheadBytes, type Segment } from "../memtable/memtable.ts";
import type { EngineSettings } from "../options.ts";
import type { LsmTree } from "../read/tree.ts";
import { fileHeaderBytes } from "../wal/record.ts";
import { WalWriter } from "../wal/writer.ts";
import type { GroupCommit, GroupCommitHost } from "./group-commit.ts";

export interface SegmentManagerDeps {
  readonly spareBuffers: SpareBuffers;
  readonly disk: Disk;
  readonly directory: string;
  readonly settings: EngineSettings;
  readonly hashSeed: number;
  readonly tree: LsmTree;
  readonly tableCache: TableCache;
  readonly descriptorCache: DescriptorCache;
  readonly allocateFileNumber: () => number;
  readonly getScheduler: () => { scheduleFlush(): void };
  readonly throttle: { readonly stallMsPerByte: number };
  readonly getGroupCommit: () => GroupCommit;
  /** Called after each group of writes is appended to the WAL. */
  readonly onWritten: () => void;
  readonly diskSpace: DiskSpaceMonitor;
  readonly workers: { prepare(): void };
}

/** Rotates the memtable and its WAL file (together a segment), and frees both after a flush. */
export class SegmentManager implements GroupCommitHost {
  readonly #deps: SegmentManagerDeps;
  #durableSequence: number;
  #sealedLogBytes = 0;
  #flushPrepared = false;

  constructor(deps: SegmentManagerDeps) {
    this.#deps = deps;
    this.#durableSequence =
      deps.tree.activeSegment.memtable.firstSequence + deps.tree.activeSegment.log.syncedBytes;
  }

  /** Bytes written to WAL files since the engine was opened. */
  get logBytes(): number {
    const { tree } = this.#deps;
    return this.#sealedLogBytes + tree.activeSegment.log.writtenBytes;
  }

  activeSegment(): Segment {
    return this.#deps.tree.activeSegment;
  }

  rotate(bytes: number): boolean {
    const { tree, settings } = this.#deps;
    const full = tree.activeSegment;
    if (full.memtable.end === fileHeaderBytes) {
      tree.activeSegment = this.#createSegment(full, bytes);
      return true;
    }
    if (tree.sealedSegments.length < settings.tuning.sealedMax) return this.sealActive(bytes);
    // Restart flushing, in case it paused after a transient error.
    this.#deps.getScheduler().scheduleFlush();
    return false;
  }

  /**
   * Queues the active memtable for flushing, even if the queue is full, and starts a new one with
   * space for `bytes`. Returns false if the WAL could not be sealed.
   */
  sealActive(bytes: number): boolean {
    const { tree, getGroupCommit, getScheduler } = this.#deps;
    const full = tree.activeSegment;
    if (!getGroupCommit().seal(full)) return false;
    this.#sealedLogBytes += full.log.writtenBytes;
    tree.activeSegment = this.#createSegment(full, bytes);
    tree.sealedSegments = [full, ...tree.sealedSegments];
    tree.sequence = tree.activeSegment.memtable.firstSequence + fileHeaderBytes;
    getScheduler().scheduleFlush();
    void this.#deps.diskSpace.refresh();
    return true;
  }

  rollBack(end: number, error: EngineError): void {
    const { activeSegment } = this.#deps.tree;
    activeSegment.memtable = activeSegment.memtable.truncatedCopy(end);
    this.#deps.diskSpace.onOutOfSpace(error);
  }

  releaseDescriptors(): void {
    this.#deps.descriptorCache.shrink();
  }

  /** Makes the operations below `sequence` visible to reads. */
  publish(sequence: number): void {
    const { tree, settings, workers, onWritten } = this.#deps;
    tree.sequence = sequence;
    onWritten();
    if (this.#flushPrepared || 4 * tree.activeSegment.memtable.end < settings.memtableBytes) return;
    this.#flushPrepared = true;
    // Start a worker thread ahead of the first flush.
    workers.prepare();
  }

  markDurable(sequence: number): void {
    this.#durableSequence = Math.max(this.#durableSequence, sequence);
  }

  durableSequence(): number {
    return this.#durableSequence;
  }

  stallMsPerByte(): number {
    return this.#deps.throttle.stallMsPerByte;
  }

  /** Frees a flushed memtable and deletes its WAL. The manifest must already list the new table. */
  onFlushed(segment: Segment): void {
    const { tableCache, tree } = this.#deps;
    const newer = tree.sealedSegments.at(-1) ?? tree.activeSegment;
    this.markDurable(newer.memtable.firstSequence);
    segment.log.close();
    segment.memtable.whenUnused(() => this.#recycleBuffers(segment.memtable));
    tableCache.removeInBackground(segment.log.name);
  }

  #recycleBuffers(memtable: Memtable): void {
    const { settings, spareBuffers } = this.#deps;
    const isStandardSize = memtable.arena.length === arenaBytesFor(settings.memtableBytes);
    if (isStandardSize && spareBuffers.count < settings.tuning.sealedMax)
      spareBuffers.keep(memtable.takeBuffers());
  }

  #createSegment(previous: Segment, bytes: number): Segment {
    const { disk, directory, settings, hashSeed, spareBuffers } = this.#deps;
    const { memtable } = previous;
    const isEmpty = memtable.end === fileHeaderBytes;
    const logNumber = isEmpty ? memtable.logNumber : allocateUnusedNumber(this.#deps, logName);
    const allocatesFullSize = !isEmpty && bytes + memtableOverheadBytes <= settings.memtableBytes;
    const next = new Memtable({
      logNumber,
      firstSequence: isEmpty ? memtable.firstSequence : memtable.firstSequence + memtable.end,
      previous: isEmpty ? memtable.previous : { number: memtable.logNumber, end: memtable.end },
      hashSeed,
      bytesMax: Math.max(settings.memtableBytes, bytes + memtableOverheadBytes),
      allocatesFullSize,
      buffers: allocatesFullSize ? spareBuffers.take() : undefined,
    });
    // The WAL of an empty memtable already exists if its first record was rolled back.
    const log = isEmpty ? previous.log : new WalWriter(disk, directory, logName(logNumber));
    return { memtable: next, log };
  }
}
