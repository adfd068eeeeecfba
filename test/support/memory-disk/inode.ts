/**
 * The contents of one `MemoryDisk` file. All hard links and open handles of the file share one
 * inode.
 *
 * An inode has a live image for reads, a durable image and an ordered list of unsynced writes. Each
 * 512-byte sector persists independently: after a crash, a sector may reflect any prefix of the
 * unsynced writes. Images are copy-on-write, so simulating a crash copies no data for a fully
 * synced file.
 */
import { assert } from "../../../native-free-engine/base/assert.ts";

export const sectorBytes = 512;

/** Each call decides whether one unsynced change survives a crash. */
export type SurvivalSampler = () => boolean;

interface Write {
  readonly position: number;
  readonly bytes: Uint8Array;
}

export class Inode {
  #live: Image;
  #durable: Image;
  #unsynced: Write[] = [];
  #writeCount = 0;

  constructor(durable = new Image()) {
    this.#durable = durable;
    this.#live = durable.share();
  }

  get size(): number {
    return this.#live.size;
  }

  read(target: Uint8Array, at: number, length: number, position: number): number {
    return this.#live.read(target, at, length, position);
  }

  write(source: Uint8Array, at: number, length: number, position: number): void {
    if (length === 0) return;
    const bytes = new Uint8Array(length);
    bytes.set(source.subarray(at, at + length));
    this.#live.write(bytes, 0, length, position);
    this.#unsynced.push({ position, bytes });
    this.#writeCount += 1;
  }

  /**
   * Returns the number of writes so far. Passing it to `sync` makes exactly those writes durable.
   */
  mark(): number {
    return this.#writeCount;
  }

  /** Makes the first `mark` writes to this file durable. */
  sync(mark: number): void {
    for (const { position, bytes } of this.#takeUnsynced(mark)) {
      this.#durable.write(bytes, 0, bytes.length, position);
    }
  }

  /**
   * Models a failed fsync on Linux, which marks the dirty pages as clean. The data stays readable,
   * but later syncs do not write it, so a crash loses it.
   */
  failSync(mark: number): void {
    this.#takeUnsynced(mark);
  }

  /**
   * Returns the file's state after a power failure. Closing or renaming does not make data durable.
   */
  afterCrash(survives: SurvivalSampler): Inode {
    const image = this.#durable.share();
    if (this.#unsynced.length === 0) return new Inode(image);
    let end = 0;
    for (const write of this.#unsynced) end = Math.max(end, write.position + write.bytes.length);
    // Per sector, the index of the last write that persisted.
    const lastPersisted = new Int32Array(Math.ceil(end / sectorBytes)).fill(-1);
    this.#unsynced.forEach((write, index) => {
      const last = Math.floor((write.position + write.bytes.length - 1) / sectorBytes);
      for (let sector = Math.floor(write.position / sectorBytes); sector <= last; sector++) {
        if (survives()) lastPersisted[sector] = index;
      }
    });
    this.#unsynced.forEach((write, index) => {
      applySectors(image, write, (sector) => (lastPersisted[sector] ?? -1) >= index);
    });
    // Some file systems persist the new file size before the data. After a crash, the unwritten
    // part reads as zeros.
    if (survives()) image.grow(end);
    return new Inode(image);
  }

  /** Durably replaces the contents, to simulate corruption or an external edit. */
  replace(bytes: Uint8Array): void {
    const image = new Image();
    image.write(bytes, 0, bytes.length, 0);
    this.#durable = image;
    this.#live = image.share();
    this.#takeUnsynced(this.#writeCount);
  }

  clone(): Inode {
    const copy = new Inode(this.#durable.share());
    copy.#live = this.#live.share();
    copy.#unsynced = this.#unsynced.slice();
    copy.#writeCount = this.#writeCount;
    return copy;
  }

  #takeUnsynced(mark: number): Write[] {
    const count = mark - (this.#writeCount - this.#unsynced.length);
    if (count <= 0) return [];
    assert(count <= this.#unsynced.length, "mark exceeds the number of writes");
    const taken = this.#unsynced;
    this.#unsynced = taken.slice(count);
    taken.length = count;
    return taken;
  }
}

/** A growable, zero-filled, copy-on-write buffer. */
class Image {
  size = 0;
  #bytes: Uint8Array = new Uint8Array(0);
  #isShared = false;

  share(): Image {
    const copy = new Image();
    copy.size = this.size;
    copy.#bytes = this.#bytes;
    copy.#isShared = true;
    this.#isShared = true;
    return copy;
  }

  read(target: Uint8Array, at: number, length: number, position: number): number {
    const end = Math.min(position + length, this.size);
    if (position >= end) return 0;
    target.set(this.#bytes.subarray(position, end), at);
    return end - position;
  }

  write(source: Uint8Array, at: number, length: number, position: number): void {
    this.#reserve(position + length);
    this.#bytes.set(source.subarray(at, at + length), position);
    this.size = Math.max(this.size, position + length);
  }

  grow(size: number): void {
    if (size <= this.size) return;
    this.#reserve(size);
    this.size = size;
  }

  #reserve(size: number): void {
    const enough = size <= this.#bytes.length;
    if (enough && !this.#isShared) return;
    const next = new Uint8Array(enough ? this.#bytes.length : Math.max(64, size, this.size * 2));
    next.set(this.#bytes.subarray(0, this.size));
    this.#bytes = next;
    this.#isShared = false;
  }
}

/**
 * Applies part of a write: only the sectors for which `passes` returns true. Adjacent sectors are
 * written together.
 */
function applySectors(image: Image, write: Write, passes: (sector: number) => boolean): void {
  const { position, bytes } = write;
  const end = position + bytes.length;
  for (let from = position; from < end;) {
    const passed = passes(Math.floor(from / sectorBytes));
    let to = from;
    do to = (Math.floor(to / sectorBytes) + 1) * sectorBytes;
    while (to < end && passes(Math.floor(to / sectorBytes)) === passed);
    to = Math.min(to, end);
    if (passed) image.write(bytes, from - position, to - from, from);
    from = to;
  }
}
