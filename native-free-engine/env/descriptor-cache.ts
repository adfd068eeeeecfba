/**
 * Limits the number of open table and blob files. The cache closes the least recently used file and
 * reopens it on demand. The table's index, filter and cached blocks stay in memory. If an open
 * fails for lack of file descriptors, the cache closes more files and retries.
 */
import { assert } from "../base/assert.ts";
import { isResourceShortage } from "../errors.ts";
import type { Clock } from "./clock.ts";
import type { Disk, DiskFile, OpenMode } from "./disk.ts";

const capacityMin = 4;
/** How long the cache capacity stays reduced after the process runs out of file descriptors. */
const reducedCapacityMs = 10_000;
/** Maximum number of files with asynchronous reads in flight. Such files cannot be evicted. */
const busyFilesMax = 16;
/** An eviction compares at most this many idle files, those that were opened first. */
const evictionCandidatesMax = 1024;

interface CachedFile {
  readonly path: string;
  /** The set that holds the entry while its file is open. */
  readonly group: Set<CachedFile>;
  file: DiskFile | undefined;
  lastAccessNumber: number;
  /** Asynchronous reads in flight. */
  pendingReadCount: number;
}

export class DescriptorCache {
  readonly #disk: Pick<Disk, "openSync">;
  readonly #clock: Pick<Clock, "elapsed">;
  readonly #capacityMax: number;
  readonly #isPreferred: (path: string) => boolean;
  readonly #preferredEntries = new Set<CachedFile>();
  readonly #otherEntries = new Set<CachedFile>();
  readonly #waitingReads: { readonly entry: CachedFile; readonly start: () => void }[] = [];
  #capacity: number;
  #capacityReducedUntil = 0;
  #busyFileCount = 0;
  #accessCounter = 0;

  /** A file for which `isPreferred` is true is closed only if no other file is idle. */
  constructor(
    disk: Pick<Disk, "openSync">,
    clock: Pick<Clock, "elapsed">,
    capacity: number,
    isPreferred: (path: string) => boolean = () => false,
  ) {
    this.#isPreferred = isPreferred;
    this.#disk = disk;
    this.#clock = clock;
    this.#capacityMax = Math.max(capacityMin, capacity);
    this.#capacity = this.#capacityMax;
  }

  /** As `Disk.openSync`. Only files opened for reading are cached. */
  openSync(path: string, mode: OpenMode): DiskFile {
    if (mode !== "read") return this.#openOrEvict(path, mode);
    const group = this.#isPreferred(path) ? this.#preferredEntries : this.#otherEntries;
    const entry: CachedFile = {
      path,
      group,
      file: undefined,
      lastAccessNumber: 0,
      pendingReadCount: 0,
    };
    let isClosed = false;
    const file = (): DiskFile => {
      assert(!isClosed, "a file must not be used after it is closed");
      entry.lastAccessNumber = ++this.#accessCounter;
      return entry.file ?? this.#reopen(entry);
    };
    file();
    return {
      readSync: (target, at, length, position) => file().readSync(target, at, length, position),
      read: (...range) => this.#read(entry, () => file().read(...range)),
      writeSync: (...range) => file().writeSync(...range),
      write: (...range) => file().write(...range),
      syncSync: () => file().syncSync(),
      sync: () => file().sync(),
      bytesSync: () => file().bytesSync(),
      closeSync: () => {
        isClosed = true;
        this.#close(entry);
      },
    };
  }

  /** Closes half of the cached files, and lowers the capacity to match for `reducedCapacityMs`. */
  shrink(): void {
    this.#capacity = Math.max(capacityMin, this.#openCount >> 1);
    this.#capacityReducedUntil = this.#clock.elapsed() + reducedCapacityMs;
    this.#trimTo(this.#capacity);
  }

  get #openCount(): number {
    return this.#preferredEntries.size + this.#otherEntries.size;
  }

  #reopen(entry: CachedFile): DiskFile {
    if (this.#capacity < this.#capacityMax && this.#clock.elapsed() >= this.#capacityReducedUntil) {
      this.#capacity = this.#capacityMax;
    }
    this.#trimTo(this.#capacity - 1);
    entry.file = this.#openOrEvict(entry.path, "read");
    entry.group.add(entry);
    return entry.file;
  }

  #openOrEvict(path: string, mode: OpenMode): DiskFile {
    for (;;) {
      try {
        return this.#disk.openSync(path, mode);
      } catch (error) {
        if (!isResourceShortage(error) || !this.#evict()) throw error;
        this.shrink();
      }
    }
  }

  async #read(entry: CachedFile, read: () => Promise<number>): Promise<number> {
    if (this.#waitingReads.length > 0 || !this.#tryBeginRead(entry)) {
      await new Promise<void>((start) => this.#waitingReads.push({ entry, start }));
    }
    try {
      return await read();
    } finally {
      entry.pendingReadCount -= 1;
      if (entry.pendingReadCount === 0) this.#busyFileCount -= 1;
      while (
        this.#waitingReads[0] !== undefined &&
        this.#tryBeginRead(this.#waitingReads[0].entry)
      ) {
        this.#waitingReads.shift()?.start();
      }
    }
  }

  #tryBeginRead(entry: CachedFile): boolean {
    if (entry.pendingReadCount === 0) {
      if (this.#busyFileCount >= Math.min(busyFilesMax, this.#capacity >> 1)) return false;
      this.#busyFileCount += 1;
    }
    entry.pendingReadCount += 1;
    return true;
  }

  #trimTo(size: number): void {
    while (this.#openCount > size) if (!this.#evict()) return;
  }

  #evict(): boolean {
    return this.#evictFrom(this.#otherEntries) || this.#evictFrom(this.#preferredEntries);
  }

  /** Closes the least recently used idle file. Returns false if there is none. */
  #evictFrom(entries: ReadonlySet<CachedFile>): boolean {
    let oldest: CachedFile | undefined;
    let candidates = 0;
    for (const entry of entries) {
      if (entry.pendingReadCount > 0) continue;
      if (++candidates > evictionCandidatesMax) break;
      if (oldest === undefined || entry.lastAccessNumber < oldest.lastAccessNumber) oldest = entry;
    }
    if (oldest !== undefined) this.#close(oldest);
    return oldest !== undefined;
  }

  #close(entry: CachedFile): void {
    entry.file?.closeSync();
    entry.file = undefined;
    entry.group.delete(entry);
  }
}
