/** Creates, seals and releases segments. A segment is a memtable and its WAL file. */

import { logName } from "../base/file-names.ts";
import type { DescriptorCache } from "../env/descriptor-cache.ts";
import type { Disk } from "../env/disk.ts";
import type { OpenTables } from "../manifest/table-set.ts";
import { arenaBytesFor, type SpareBuffers } from "../memtable/buffers.ts";
import { Memtable, overheadBytes, type Segment } from "../memtable/memtable.ts";
import type { Settings } from "../options.ts";
import type { Tree } from "../read/tree.ts";
import { fileHeaderBytes } from "../wal/record.ts";
import { Log } from "../wal/writer.ts";
import type { Commit, CommitSteps } from "./group-commit.ts";

export interface SegmentParts {
  readonly spare: SpareBuffers;
  readonly disk: Disk;
  readonly directory: string;
  readonly settings: Settings;
  readonly hashSeed: number;
  readonly tree: Tree;
  readonly files: OpenTables;
  readonly descriptors: DescriptorCache;
  readonly takeNumber: () => number;
  readonly background: () => { flushSoon(): void; readonly holdMsPerByte: number };
  readonly commit: () => Commit;
  /** Called after each group is written to the WAL. */
  readonly onWritten: () => void;
  /** Called once, ahead of the first flush, so that a worker thread can start early. */
  readonly prepareFlush: () => void;
  readonly onSealed: () => void;
}

export class Segments implements CommitSteps {
  readonly #parts: SegmentParts;
  #durable: number;
  #stallMs = 0;
  #logBytes = 0;
  #flushPrepared = false;

  constructor(parts: SegmentParts) {
    this.#parts = parts;
    this.#durable = parts.tree.active.memtable.firstSequence + parts.tree.active.log.synced;
  }

  get stallMs(): number {
    return this.#stallMs;
  }

  /** Bytes written to logs since opening. */
  get logBytes(): number {
    const { tree } = this.#parts;
    return this.#logBytes + tree.active.log.written;
  }

  active(): Segment {
    return this.#parts.tree.active;
  }

  rotate(bytes: number): boolean {
    const { tree, settings } = this.#parts;
    const full = tree.active;
    if (full.memtable.end === fileHeaderBytes) {
      tree.active = this.#next(full, bytes);
      return true;
    }
    if (tree.sealed.length < settings.tuning.sealedMax) return this.sealActive(bytes);
    // Flushing may have been paused by a shortage of descriptors or threads.
    this.#parts.background().flushSoon();
    return false;
  }

  /** Seals the active segment even if the flush queue is full. Returns false if the WAL failed. */
  sealActive(bytes: number): boolean {
    const { tree, commit, background } = this.#parts;
    const full = tree.active;
    commit().seal(full);
    if (commit().failure !== undefined) return false;
    this.#logBytes += full.log.written;
    tree.active = this.#next(full, bytes);
    tree.sealed = [full, ...tree.sealed];
    tree.sequence = tree.active.memtable.firstSequence + fileHeaderBytes;
    background().flushSoon();
    this.#parts.onSealed();
    return true;
  }

  releaseDescriptors(): void {
    this.#parts.descriptors.shrink();
  }

  publish(sequence: number): void {
    const { tree, settings, prepareFlush, onWritten } = this.#parts;
    tree.sequence = sequence;
    onWritten();
    if (this.#flushPrepared || 4 * tree.active.memtable.end < settings.memtableBytes) return;
    this.#flushPrepared = true;
    prepareFlush();
  }

  markDurable(sequence: number): void {
    this.#durable = Math.max(this.#durable, sequence);
  }

  durableSequence(): number {
    return this.#durable;
  }

  holdMsPerByte(): number {
    return this.#parts.background().holdMsPerByte;
  }

  stalled(ms: number): void {
    this.#stallMs += ms;
  }

  /** Releases the oldest sealed segment and deletes its WAL, once its table is in the manifest. */
  flushed(segment: Segment): void {
    const { files, tree } = this.#parts;
    const newer = tree.sealed.at(-1) ?? tree.active;
    this.markDurable(newer.memtable.firstSequence);
    segment.log.close();
    this.#keepBuffers(segment.memtable);
    files.removeSoon(segment.log.name);
  }

  #keepBuffers(memtable: Memtable): void {
    const { settings, spare } = this.#parts;
    const isUsual = memtable.arena.length === arenaBytesFor(settings.memtableBytes);
    if (!isUsual || !spare.isEmpty) return;
    const buffers = memtable.giveBuffers();
    if (buffers !== undefined) spare.keep(buffers);
  }

  #next(before: Segment, bytes: number): Segment {
    const { disk, directory, settings, hashSeed, spare, takeNumber } = this.#parts;
    const { memtable } = before;
    const isEmpty = memtable.end === fileHeaderBytes;
    const logNumber = isEmpty ? memtable.logNumber : takeNumber();
    const full = !isEmpty && bytes + overheadBytes <= settings.memtableBytes;
    const next = new Memtable({
      logNumber,
      firstSequence: isEmpty ? memtable.firstSequence : memtable.firstSequence + memtable.end,
      previous: isEmpty ? memtable.previous : { number: memtable.logNumber, end: memtable.end },
      hashSeed,
      bytesMax: Math.max(settings.memtableBytes, bytes + overheadBytes),
      full,
      buffers: full ? spare.take() : undefined,
    });
    return { memtable: next, log: new Log({ disk, directory, name: logName(logNumber) }) };
  }
}
